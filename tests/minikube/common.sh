# Sourced by the scripts in this directory. They share the Docker engine, the tools and the node image with tests/kind. Needs
# `set -euo pipefail` in its caller.

source "$(dirname "${BASH_SOURCE[0]}")/../kind/common.sh"

readonly scripts=$root/tests/minikube
readonly state=${home%/kind}/minikube
# The container in which minikube runs, and its network.
readonly machine=hcube-minikube

say() { echo "tests/minikube: $*" >&2; }

# no_arguments ARGUMENT...
no_arguments() {
    help_if_asked "$@"
    (($# == 0)) || die "unknown argument '$1'; this script has none"
}

delete_machine() {
    docker ps -aq --filter "name=^$machine\$" | xargs -r docker rm -f -v >/dev/null
    docker network ls -q --filter "name=^$machine\$" | xargs -r docker network rm >/dev/null
    rm -f "$state/kubeconfig"
}
