# Sourced by tests/run: a function stage_NAME for each stage. A stage installs the tools that it needs. It runs the tests that
# match `filter`, without the parts that tests/tiers.sh leaves out. Needs tests/cargo.sh.

readonly stages=(
    fmt tidy unit clippy deny scripts workflows simulation failpoints demo console processes model verify packages
    kubernetes minikube kafka semver dist
)
readonly quick_stages=(fmt tidy unit)
# Those that can run some of their tests.
readonly test_stages=(tidy unit simulation failpoints processes kubernetes minikube)
filter=()

# Formatting.
stage_fmt() {
    cargo fmt --all --check
}

# House rules: tests/tests/tidy.rs. Without backtraces, because a failure is a list of violations.
stage_tidy() {
    RUST_BACKTRACE=0 cargo_test "${test_build[@]}" --test tidy -- --quiet "${filter[@]}"
}

# Unit tests, property tests, peers in one process, and documentation examples. The property tests try the same cases in each
# run, so that a change is not refused for an old defect. Other seeds and more cases: .github/workflows/complete.yml.
stage_unit() {
    export PROPTEST_RNG_SEED=${PROPTEST_RNG_SEED:-1}
    # The tests with peers mostly wait.
    export RUST_TEST_THREADS=${RUST_TEST_THREADS:-$(($(nproc) + 2))}
    cargo_test "${test_build[@]}" -- --quiet "${filter[@]}"
}

# Warnings of the compiler and of clippy in programs and benchmarks. The other stages check all that they build for tests.
stage_clippy() {
    cargo_test "${test_build[@]}" --bins --test processes --test kubernetes --no-run
}

# Versions, licences and sources of all dependencies: deny.toml.
stage_deny() {
    local deny
    deny=$(provide_tool cargo-deny 0.19.0 hb17b654_0)
    "$deny" "${locked[@]}" check bans licenses sources
}

# Linters and types of the code in Python, Go and bash.
stage_scripts() {
    local tools=$cache/linters packages=(ruff==0.17.8 mypy==2.5.0 confluent-kafka==2.16.2)
    install_command pip3 python3-pip
    install_command go golang-go
    install_command shellcheck shellcheck
    python3 -m pip install --quiet --upgrade --no-compile --target "$tools" "${packages[@]}"
    "$tools/bin/ruff" check --no-cache .
    PYTHONPATH=$tools python3 -m mypy --strict --cache-dir /dev/null tests/kafka tests/bench tests/semver
    PYTHONPATH=$tools python3 -m mypy --strict --cache-dir /dev/null tests/model
    go -C tests/kafka vet ./...
    git grep -lzE '^#!/(usr/bin/env bash|bin/sh)$' -- ':!*.rs' ':!*.md' | xargs -0 shellcheck -x -P SCRIPTDIR -S warning
}

# The workflows in .github.
stage_workflows() {
    install_command go golang-go
    go run github.com/rhysd/actionlint/cmd/actionlint@v1.7.12
}

# Simulated hypercubes, one for each seed.
stage_simulation() {
    if ! starts simulation all-seeds; then
        export HCUBE_SIM_SEEDS=${HCUBE_SIM_SEEDS:-100}
    fi
    cargo_test "${simulator_build[@]}" --lib --test seeds -- --nocapture "${filter[@]}"
    if ((${#filter[@]} == 0)) && starts simulation fresh-seeds; then
        simulate_fresh_seeds
    fi
}

# Seeds from a random start, or from HCUBE_SIM_FIRST_SEED. Those that have failed before run first, until they pass.
simulate_fresh_seeds() {
    local failed=$cache/failed-seeds first=${HCUBE_SIM_FIRST_SEED:-$SRANDOM} seed
    touch "$failed"
    for seed in $(sort -nu "$failed"); do
        simulate "$failed" "$seed..$((seed + 1))"
    done
    : >"$failed"
    simulate "$failed" "$first..$((first + 1000000))" --minutes "${HCUBE_SIM_MINUTES:-10}"
}

# simulate FILE SEEDS OPTION...: runs the simulator's program, and appends the seeds that fail to the file.
simulate() {
    echo "To repeat these seeds: cargo run --release -p hcube-sim -- --seeds ${*:2}"
    with_clippy cargo run "${locked[@]}" "${simulator_build[@]}" --bin hcube-sim -- --seeds "${@:2}" | {
        local line has_run=false
        while IFS= read -r line; do
            echo "$line"
            [[ ! $line =~ ^seed\ ([0-9]+)\ failed ]] || echo "${BASH_REMATCH[1]}" >>"$1"
            [[ ! $line =~ ^ran\ [1-9] ]] || has_run=true
        done
        $has_run || { echo "tests/run: hcube-sim has not reported that it ran a seed" >&2 && false; }
    }
}

# The simulator must find each of the deliberate bugs.
stage_failpoints() {
    cargo_test "${simulator_build[@]}" --test failpoints -- --nocapture "${filter[@]}"
}

# The first command of the README. The following stages use its build.
stage_demo() {
    CARGO_INSTALL_ROOT=$CARGO_TARGET_DIR/installed demo/run
}

# The web console: types, common mistakes, functions, and each view in a browser with a real hypercube.
stage_console() {
    install_command npm nodejs npm
    install_command chromium chromium fonts-dejavu-core
    build_programs
    (
        cd tests/console
        npm ci --silent --no-audit --no-fund
        npm run --silent check
        npm test --silent
    )
}

# Tests with real processes.
stage_processes() {
    install_command curl curl
    install_command ip iproute2
    install_command nft nftables
    install_command mkfs.ext4 e2fsprogs
    install_command jq jq
    install_command python3 python3
    install_command kcat kcat
    install_command lua5.1 lua5.1
    export PATH=$cache/bin:$PATH
    extract_command promtool prometheus "$cache/bin"
    install_command systemd-nspawn systemd-container
    # For the examples and the clients of Kafka.
    install_command go golang-go
    install_command npx nodejs npm
    install_header librdkafka/rdkafka.h librdkafka-dev
    install_command pip3 python3-pip
    install_command mvn maven default-jdk-headless
    build_beside_programs hcube-examples orders
    nextest processes --filterset "$(selected_tests processes)" -- "${filter[@]}"
}

# Sequences of all operations, applied to a model and to five peers.
stage_model() {
    build_programs
    tests/model/run --completeness --replay tests/model/regressions.txt --seeds 0..16 --steps 25 --parallel 40 --shrink 0
    tests/model/run --tenants --replay tests/model/declarations.txt --seeds 16..24 --steps 25 --shrink 0
    tests/model/run --replay tests/model/tiering.txt --seeds 0..0 --shrink 0
}

# All faults at once: peers are killed, paused, disconnected, wiped, added and removed while numbered records are published.
stage_verify() {
    install_command kcat kcat
    build_programs
    local faults=(--kill --pause --partition --wipe --rollback --scale 3..5)
    if unshare --user --map-root-user --mount true 2>/dev/null || unshare --mount true 2>/dev/null; then
        faults+=(--full-disk)
    else
        source tests/skip.sh
        skip_or_fail tmpfs "--full-disk needs user namespaces or root"
    fi
    "$HCUBE_BIN" verify "${faults[@]}" --kafka --transactions --restore --duration 45s
    "$HCUBE_BIN" verify --kill --wipe --scale 3..5 --kafka --transactions --restore --tiering --duration 25s
}

# Each documented way to install hcube, and its use outside of this repository. The longest ones compile it again.
stage_packages() {
    local options=()
    if starts packages longest; then
        options=(--all)
    fi
    build_programs
    tests/packages "${options[@]}"
}

# Tests in a cluster of kind. A cluster that existed before is kept.
stage_kubernetes() {
    local version ignored=default
    tests/kind/env >/dev/null 2>&1 || trap tests/kind/down EXIT
    build_programs
    tests/kind/up
    eval "$(tests/kind/env)"
    install_command lua5.1 lua5.1
    install_command kcat kcat
    for version in helm helm4; do
        HELM=$version deploy/render --check
        "$version" lint --strict charts/hcube
    done
    # Pods of an earlier run may use an older image with the same tag.
    kubectl --namespace hcube-system delete deployment/hcube-operator --ignore-not-found --cascade=foreground
    kubectl apply -f deploy/hcube.yaml >/dev/null
    kubectl --namespace hcube-system rollout status deployment/hcube-operator --timeout=120s
    if starts kubernetes longest; then
        ignored=all
    fi
    export HCUBE_FIGURES=$CARGO_TARGET_DIR/figures
    : >"$HCUBE_FIGURES"
    nextest kubernetes --run-ignored "$ignored" --filterset "($(selected_tests kubernetes)) - test(/^minikube::/)" -- "${filter[@]}"
    printf '\nMeasurements, for information only:\n'
    sort "$HCUBE_FIGURES" | awk -F '\t' '{ printf "  %-28s %-44s %s\n", $1, $2, $3 }'
}

# The life of a Hypercube on minikube, whose volumes can outlive their claims.
stage_minikube() {
    build_programs
    trap tests/minikube/down EXIT
    tests/minikube/up
    eval "$(tests/minikube/env)"
    nextest kubernetes --run-ignored all --filterset 'test(/^minikube::/)' -- "${filter[@]}"
}

# Responses beside those of Kafka, and groups and transactions of two clients. The longest tests add the clients' whole suites,
# and Kafka's own tools.
stage_kafka() {
    local part
    build_programs
    tests/kafka/run responses
    tests/kafka/suites 'franz-go TestTxnEtl'
    tests/kafka/run pauses
    if starts kafka longest; then
        tests/kafka/suites
        for part in acls users tools compaction transactions order; do
            tests/kafka/run "$part"
        done
    fi
}

# Programs that use the released hcube-client still compile.
stage_semver() {
    install_command jq jq
    install_command python3 python3
    tests/semver/run
}

# The fully optimized packages of a release.
stage_dist() {
    deploy/packages/build --no-images "$CARGO_TARGET_DIR/packages"
    tests/packages "$CARGO_TARGET_DIR/packages"
}
