# Sourced by tests/run: runs work that only computes beside the stages that mostly wait. It gets only idle processors.

background_pid=
background_log=

# start_background SCRIPT: runs a bash script in a session of its own, with its output in $background_log.
start_background() {
    background_log=$(mktemp)
    # Linux shares processors among sessions first, and each peer has its own.
    setsid bash -c '{ echo 19 >/proc/self/autogroup; } 2>/dev/null; exec nice -n 19 bash -c "$0"' "$1" >"$background_log" 2>&1 &
    background_pid=$!
}

# finish_background: waits for the script, prints its output, and returns its status.
finish_background() {
    local status=0
    wait "$background_pid" || status=$?
    background_pid=
    cat "$background_log"
    return $status
}

# stop_background: ends the script if it still runs, and deletes its output.
stop_background() {
    [[ -z $background_pid ]] || kill -- "-$background_pid" 2>/dev/null || true
    rm -f "$background_log"
}
