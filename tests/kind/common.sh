# Sourced by the scripts in this directory: paths and shared functions. Needs `set -euo pipefail` in its caller.
#
# Persistent files are below $home, sockets and process ids below $run.

source "$(dirname "${BASH_SOURCE[0]}")/../install.sh"

here=$(realpath "$(dirname "${BASH_SOURCE[0]}")")
readonly here
readonly root=${here%/tests/kind}
home=$(realpath -m "${HCUBE_CACHE:-$HOME/.cache/hcube}/kind")
readonly home
readonly bin=$home/bin
readonly run=/run/hcube-kind
name=hcube # of the cluster, changed by --name

say() { echo "tests/kind: $*" >&2; }

die() {
    say "$*"
    exit 1
}

# parse_name ARGUMENT...: applies `--name NAME` and sets `arguments` to the other arguments.
parse_name() {
    arguments=()
    while (($#)); do
        if [[ $1 == --name ]]; then
            [[ ${2:-} =~ ^[a-z0-9][a-z0-9-]{0,30}$ ]] || die "invalid --name: use lower-case letters, digits and dashes"
            name=$2
            shift
        else
            arguments+=("$1")
        fi
        shift
    done
    kubeconfig=$home/$name.kubeconfig
}

# Waits for other runs of `up` and `down`. The lock is released when the process ends.
lock() {
    mkdir -p "$bin"
    exec 9>"$home/lock"
    flock -n 9 || { say "waiting for another run"; flock 9; }
}

# content_of PATH...: a hash of all files below the paths.
content_of() {
    (cd "$here" && find "$@" -type f -print0 | sort -z | xargs -0 sha256sum | sha256sum | cut -c1-16)
}

# registry_answers: whether Docker's registry responds within a few seconds.
registry_answers() {
    install_command curl curl
    [[ "$(curl -s -m 5 -o /dev/null -w '%{http_code}' https://registry-1.docker.io/v2/ || true)" == 401 ]]
}

# The Docker engine. A running engine is used as it is. If there is none, `up` starts its own, which shares no files with
# others: its data is below $home, its sockets and process id below $run.

readonly own_socket=$run/docker.sock

engine_answers() {
    command -v docker >/dev/null && timeout 20 docker version --format '{{.Server.Version}}' >/dev/null 2>&1
}

# own_engine: the process id of the engine that `up` started, if it runs.
own_engine() {
    local pid
    pid=$(cat "$run/pid" 2>/dev/null) && grep -qs "$run/" "/proc/$pid/cmdline" && echo "$pid"
}

# find_engine: sets DOCKER_HOST if `up` has started an engine. Fails if no engine responds.
find_engine() {
    if [[ -z ${DOCKER_HOST:-} ]] && own_engine >/dev/null; then
        export DOCKER_HOST=unix://$own_socket
    fi
    engine_answers
}

start_engine() {
    [[ $(id -u) == 0 ]] || die "no Docker engine is running, and only root can start one"
    install_command dockerd docker.io
    install_command docker docker-cli
    install_command jq jq
    mkdir -p "$run" "$home/engine"
    # Left by a killed engine. A new one would take them for those of a running process. It stops old containers itself.
    rm -f "$run/pid" "$own_socket" "$run/exec/containerd/containerd.pid"
    # If this machine lacks the capability SYS_RESOURCE (bit 24), privileged containers can only start without it.
    local runtime=runc
    if ((((0x$(awk '/CapBnd/ { print $2 }' /proc/self/status) >> 24) & 1) == 0)); then
        runtime=lenient
    fi
    install -m 755 "$here/runc-lenient" "$run/runc-lenient"
    jq -n --arg home "$home" --arg run "$run" --arg runtime "$runtime" '{
        "data-root": ($home + "/engine"), "exec-root": ($run + "/exec"), "pidfile": ($run + "/pid"),
        "hosts": ["unix://" + $run + "/docker.sock"], "bridge": "none",
        "runtimes": {"lenient": {"path": ($run + "/runc-lenient")}}, "default-runtime": $runtime
    }' >"$run/daemon.json"
    setsid nohup dockerd --config-file "$run/daemon.json" --containerd-namespace hcube-kind \
        --containerd-plugins-namespace hcube-kind-plugins >"$home/engine.log" 2>&1 </dev/null 9>&- &
    local started=$! deadline=$((SECONDS + 120))
    export DOCKER_HOST=unix://$own_socket
    until engine_answers; do
        if ! kill -0 "$started" 2>/dev/null || ((SECONDS > deadline)); then
            die "the Docker engine did not start: $(tail -n 1 "$home/engine.log")"
        fi
        sleep 0.5
    done
}

# stop_engine: stops the engine that `up` started. Others are left alone.
stop_engine() {
    local pid
    pid=$(own_engine) || return 0
    kill "$pid"
    local deadline=$((SECONDS + 90))
    while own_engine >/dev/null; do
        ((SECONDS < deadline)) || die "the Docker engine (process $pid) does not stop"
        sleep 0.5
    done
}

# All containers of the cluster, in any state.
cluster_containers() {
    docker ps -aq --filter "label=io.x-k8s.kind.cluster=$name"
}

delete_cluster() {
    local containers
    containers=$(cluster_containers)
    if [[ -n $containers ]]; then
        xargs docker rm -f -v <<<"$containers" >/dev/null
    fi
    rm -f "$kubeconfig"
}
