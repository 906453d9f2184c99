# Sourced by scripts with tests that cannot run on each machine. tests/src/skip.rs does the same for Rust.

# skip_or_fail PRECONDITION CAUSE: ends the script, unless HCUBE_ALLOW_SKIP names the precondition. Then it records the skip.
skip_or_fail() {
    if [[ ,${HCUBE_ALLOW_SKIP:-}, != *",$1,"* ]]; then
        echo "$0: this test cannot run: $2; HCUBE_ALLOW_SKIP=$1 allows skipping it" >&2
        exit 1
    fi
    echo "skipped: $2"
    # Only the names of scripts contain a slash.
    printf '%s\t%s\t%s\n' "tests/${0##*tests/}" "$1" "$2" >>"${HCUBE_SKIPPED:-/dev/null}"
}
