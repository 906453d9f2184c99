# Sourced by the scripts that build hcube: they share one target directory and build the same programs with the same
# features, so that each crate is compiled once for tests, images and benchmarks. Needs `set -euo pipefail` in its caller.
#
# CARGO_TARGET_DIR names that directory. Without it, it is `target` in a clone where cargo has built already, otherwise the one
# that all clones share below HCUBE_CACHE (~/.cache/hcube).

readonly cache="${HCUBE_CACHE:-$HOME/.cache/hcube}"
default_target_dir=$cache/target
if [[ -d target ]]; then
    default_target_dir=target
fi
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-$default_target_dir}")
export CARGO_TARGET_DIR

# In CI a Cargo.lock that does not match the manifests is an error; elsewhere cargo updates it.
locked=()
if [[ -n ${CI:-} ]]; then
    locked=(--locked)
fi

# Cargo identifies a build by its path relative to the workspace and by modification times. It would therefore reuse the
# builds of another clone in the same directory. Touching the sources makes them newer than those builds.
claim_target_dir() {
    if [[ $CARGO_TARGET_DIR == "$PWD/target" ]]; then
        return
    fi
    local owner="$CARGO_TARGET_DIR/built-from"
    if [[ -d $CARGO_TARGET_DIR && "$(cat "$owner" 2>/dev/null)" != "$PWD" ]]; then
        git ls-files -z --cached --others --exclude-standard '*.rs' '*Cargo.toml' | xargs -0 touch -c --
    fi
    mkdir -p "$CARGO_TARGET_DIR"
    printf '%s\n' "$PWD" >"$owner"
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
    if [[ "$("$cache/bin/$name" --version 2>/dev/null)" == *[\ v]"$version" ]]; then
        return
    fi
    CARGO_TARGET_DIR=$cache/build-$name CARGO_PROFILE_DEV_DEBUG=false \
        cargo install --locked --profile dev --root "$cache" "$@" "$name@$version"
    rm -rf "$cache/build-$name"
}
