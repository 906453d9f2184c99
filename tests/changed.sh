# Sourced by tests/run: finds the packages and stages that changed files reach. Needs tests/install.sh.

# changed_paths: the files that differ from the commit HCUBE_BASE, including new ones. The default is the commit at which this
# branch left `main` of the remote repository, or else the local one.
changed_paths() {
    local base
    base=${HCUBE_BASE:-$(git merge-base HEAD origin/main 2>/dev/null || git merge-base HEAD main 2>/dev/null || echo HEAD)}
    git -c core.quotePath=false diff --name-only --no-renames "$base" -- &&
        git -c core.quotePath=false ls-files --others --exclude-standard
}

# packages_reached_by PATH...: the packages that contain or read these files, and all that depend on them.
packages_reached_by() {
    local path sources=() readers=()
    for path in "$@"; do
        case $path in
            Cargo.* | rust-toolchain.toml | clippy.toml | .cargo/*) sources+=('*') ;;
            docs/runbooks.md) readers+=(hcube-node) ;;&
            docs/*.json) readers+=(hcube-core) ;;&
            README.md | docs/*) readers+=(hcube-{api,cli,compare,crd}) ;;
            charts/* | deploy/*) readers+=(hcube-{cli,crd,operator}) ;;
            demo/*) readers+=(hcube-cli hcube-verify) ;;
            *) sources+=("$path") ;;
        esac
    done
    cargo metadata --no-deps --format-version 1 | jq -r --arg readers "${readers[*]}" '
        .workspace_root as $root
        | [.packages[] | {name, tests_use: [.dependencies[].name], uses: [.dependencies[] | select(.kind != "dev").name],
            directory: (.manifest_path | ltrimstr($root + "/") | rtrimstr("Cargo.toml"))}] as $packages
        | def owner($path): [$packages[] | select(.directory as $directory | $path | startswith($directory))]
            | max_by(.directory | length) | .name // empty;
          def with_dependents: . as $known
            | (. + [$packages[] | select(any(.uses[]; IN($known[]))) | .name] | unique)
            | if . == $known then . else with_dependents end;
        [$ARGS.positional[] | if . == "*" then $packages[].name else owner(.) end]
        | with_dependents as $built
        | $built + [$packages[] | select(any(.tests_use[]; IN($built[]))) | .name] + ($readers | split(" "))
        | unique | join(" ")' --args "${sources[@]}"
}

# stages_changed_by PATH: the slow stages whose own tests or inputs include this file.
stages_changed_by() {
    case $1 in
        *Cargo.toml | Cargo.lock | deny.toml) echo deny ;;&
        *.py | *.go | *.sh | *ruff.toml) echo scripts ;;&
        node/console/* | tests/console/*) echo console ;;
        crates/sim/*) echo simulation failpoints ;;
        tests/tests/tidy*) ;;
        tests/tests/kubernetes/* | tests/src/kubernetes* | tests/kind/*) echo kubernetes ;;
        tests/tests/* | tests/src/* | tests/alerts.yaml) echo processes ;;
        tests/packages | deploy/packages/* | deploy/install.sh) echo packages ;;
    esac
    if [[ -f $1 && -x $1 ]]; then
        echo scripts
    fi
}

# stages_reached_by PATH: the slow stages that run the product's code or documented commands in this file.
stages_reached_by() {
    case $1 in
        */tests/* | */benches/*) ;;
        Cargo.* | rust-toolchain.toml | .cargo/* | tests/build.sh | crates/core/* | crates/log/* | crates/consensus/* \
            | crates/broker/* | crates/coordinator/* | crates/storage/*)
            echo simulation failpoints console processes verify packages kubernetes demo
            ;;
        crates/sim/* | node/console/*) ;;
        operator/* | crates/crd/*) echo kubernetes ;;
        crates/* | node/* | cli/*) echo console processes verify packages kubernetes demo ;;
        demo/*) echo demo ;;
        README.md | docs/* | charts/* | deploy/*) echo processes kubernetes ;;
        examples/*) echo processes ;;
    esac
}

# process_tests_changed_by PATH...: the changed test programs of the stage `processes`. Prints nothing if they all may have changed.
process_tests_changed_by() {
    local path names=()
    for path in "$@"; do
        [[ $(stages_changed_by "$path") == *processes* ]] || continue
        [[ $path =~ ^tests/tests/([a-z_]+)\.rs$ && -f $path ]] || return 0
        names+=("${BASH_REMATCH[1]}")
    done
    echo "${names[*]}"
}
