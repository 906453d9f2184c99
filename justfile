# Shortcuts for `just`. They run the commands of the README and of docs/testing.md.

# Lists the recipes.
default:
    @just --list --unsorted

# Builds everything.
build:
    cargo build --workspace

# Builds the archive, the Debian package and the images of a release.
package *OPTIONS:
    deploy/packages/build {{ OPTIONS }}

# Runs the checks and tests of CI; `just test --all` runs everything.
test *OPTIONS:
    tests/run {{ OPTIONS }}

# Runs the fast checks and tests.
quick:
    tests/run --quick

# Runs the checks and tests that the changed files reach.
changed:
    tests/run --changed

# Runs some stages of tests/run; `tests/run --all --list` lists them.
stage +NAMES:
    tests/run {{ prepend("--stage ", NAMES) }}

# Formats all sources.
fmt:
    cargo fmt --all

# Checks formatting, house rules, warnings and dependencies.
lint:
    tests/run --stage fmt --stage tidy --stage clippy --stage deny

# Builds the documentation as a book, in the directory `book`.
book:
    docs/build

# Installs hcube, publishes a feed to eight peers and kills a leader.
demo:
    demo/run

# Measures each API of a running hypercube; see `hcube bench --help`.
bench *OPTIONS:
    cargo run --profile dist --bin hcube -- bench {{ OPTIONS }}

# Starts peers on this machine.
up PEERS="8":
    cargo run --bin hcube -- local up --peers {{ PEERS }}

# Shows the local peers.
status:
    cargo run --bin hcube -- local status

# Stops the local peers. Their data is kept.
down:
    cargo run --bin hcube -- local down

# Creates demo/earthquakes.ndjson again (needs npm).
feed:
    demo/make-feed

# Deletes all builds.
clean:
    cargo clean
    bash -c 'source tests/build.sh && cargo clean'
