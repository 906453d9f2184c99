# Sourced by the scripts that build hcube: they share one target directory and build the same programs with the same
# features, so that each crate is compiled once for tests, images and benchmarks. Needs `set -euo pipefail` in its caller.
#
# CARGO_TARGET_DIR names that directory. Without it, all clones share one below HCUBE_CACHE (~/.cache/hcube).

readonly cache="${HCUBE_CACHE:-$HOME/.cache/hcube}"
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-$cache/target}")
export CARGO_TARGET_DIR
# The content and modification time of each file of the clone that has built there.
readonly recorded_sources=$CARGO_TARGET_DIR/sources

# In CI a Cargo.lock that does not match the manifests is an error; elsewhere cargo updates it.
locked=()
if [[ -n ${CI:-} ]]; then
    locked=(--locked)
fi

# source_files: the files that a build can read, also in a copy without git.
source_files() {
    find . \( -name .git -o -name node_modules -o -path ./target -o -samefile "$CARGO_TARGET_DIR" \) -prune -o -type f -print0
}

owns_target_dir() {
    [[ "$(cat "$CARGO_TARGET_DIR/built-from" 2>/dev/null)" == "$PWD" ]]
}

# record_sources: lets the next clone reuse the builds so far. The time of a file is read last, in case it changes meanwhile.
record_sources() {
    owns_target_dir || return 0
    local new=$recorded_sources.$BASHPID
    source_files | xargs -0 sha256sum >"$new.sums" 2>/dev/null &&
        cut -c67- "$new.sums" | xargs -d '\n' stat -c %.9Y >"$new.times" &&
        paste -d ' ' "$new.times" "$new.sums" >"$new" && mv "$new" "$recorded_sources"
    rm -f "$new"{,.sums,.times}
}

# Cargo identifies a build by its path relative to the workspace and by modification times. It would therefore confuse the
# builds of two clones. So files with the recorded content get the recorded time, and all others the current time.
claim_target_dir() {
    mkdir -p "$CARGO_TARGET_DIR"
    if owns_target_dir; then
        return
    fi
    local time path
    source_files | xargs -0 touch -c --
    if [[ -e $recorded_sources ]]; then
        # The sources of later builds are unknown.
        find "$CARGO_TARGET_DIR" -maxdepth 4 -path '*/.fingerprint/hcube-*/*' -newer "$recorded_sources" -delete
        source_files | xargs -0 sha256sum | { grep -Ff - "$recorded_sources" || true; } | while read -r time _ path; do
            touch -c -d "@$time" -- "$path"
        done
    fi
    # For a file outside of its package, cargo would go on watching the copy in the other clone.
    { grep -rlZE --include='*.rs' --exclude-dir=target 'include_str!\("(\.\./)+(docs|demo)/' . || true; } | xargs -0 -r touch -c --
    printf '%s\n' "$PWD" >"$CARGO_TARGET_DIR/built-from"
}

# install_compilers: installs or names what each build needs.
install_compilers() {
    if ! cargo --version >/dev/null; then
        echo "$0: hcube needs Rust 1.95; install it with rustup (https://rustup.rs), and run this again" >&2
        return 1
    fi
    install_command cc build-essential
}

# report_silence: copies its input, and says every half minute of silence that the work continues.
report_silence() {
    local line status
    while true; do
        status=0
        IFS= read -r -t 30 line || status=$?
        if ((status == 0)) || [[ -n $line ]]; then
            printf '%s\n' "$line"
        elif ((status > 128)); then
            printf '(still working, %d:%02d minutes after the start)\n' $((SECONDS / 60)) $((SECONDS % 60))
        else
            return 0
        fi
    done
}

# How the programs are optimized: `release` is fast to build, `dist` is what packages and pushed images contain. See Cargo.toml.
readonly profile=${HCUBE_PROFILE:-release}
# Cargo calls the directory of the profile `dev` otherwise.
profile_dir=$profile
if [[ $profile == dev ]]; then
    profile_dir=debug
fi
readonly programs_dir=$CARGO_TARGET_DIR/$profile_dir

# The packages that people run. Selecting others too would enable features that only tests may have. `cargo install` builds
# their dependencies with the same features. tests/tests/tidy/builds.rs checks both.
readonly shipped=(--package=hcube-cli --package=hcube-node --package=hcube-operator)

# build_programs: builds the programs that people run into $programs_dir. Sets HCUBE_BIN to the command `hcube`.
build_programs() {
    claim_target_dir
    cargo build "${locked[@]}" --profile "$profile" "${shipped[@]}" --bins >&2
    record_sources
    export HCUBE_BIN=$programs_dir/hcube
}

# build_beside_programs PACKAGE NAME: like build_programs, and also builds the program NAME of another package.
build_beside_programs() {
    build_programs
    cargo build "${locked[@]}" --profile "$profile" "${shipped[@]}" --package "$1" --bin "$2" >&2
}

# hcube_version: the version in the workspace's Cargo.toml.
hcube_version() {
    sed -n '/^\[workspace.package\]/,/^$/s/^version = "\(.*\)"$/\1/p' Cargo.toml
}

# install_tool CRATE VERSION [OPTION]...: installs the program of a crate as $cache/bin/CRATE, with options of `cargo install`.
# Without optimization, cargo-deny and mdbook each build in a minute or two on two cores, and then need a second or two.
install_tool() {
    local name=$1 version=$2
    shift 2
    if [[ "$("$cache/bin/$name" --version 2>/dev/null)" =~ [\ v]"$version"($|[[:space:]]) ]]; then
        return
    fi
    CARGO_TARGET_DIR=$cache/build-$name CARGO_PROFILE_DEV_DEBUG=false \
        cargo install --locked --profile dev --root "$cache" "$@" "$name@$version"
    rm -rf "$cache/build-$name"
}
