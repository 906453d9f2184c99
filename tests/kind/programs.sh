# Sourced by up and node-image. Puts the tools and the programs of a node into $bin. Needs common.sh.
#
# Kubernetes and Helm are builds of conda-forge if micromamba is installed. Everything else is built from Go modules, because
# conda-forge lacks it or has versions that are too old for kubeadm. There is one module for the tools and one for the nodes, so
# that the libraries of Kubernetes are compiled once for each.

# 1.34 is the newest that supports cgroups v1.
readonly conda_kubernetes=(kubernetes-{client,node,server}=1.34.3=h6950dcc_0)
readonly conda_helm=kubernetes-helm=3.19.0=h519d9b9_0
readonly conda_helm4=kubernetes-helm=4.2.0=h519d9b9_0
readonly kubernetes_programs=(kube-apiserver kube-controller-manager kube-scheduler kube-proxy kubeadm kubelet kubectl)

# version_of MODULE PATH: the version of a dependency in programs/MODULE/go.mod.
version_of() {
    awk -v path="$2" '$1 == path { print $2 }' "$here/programs/$1/go.mod"
}

kind=$(version_of tools sigs.k8s.io/kind)
readonly kind

# go_build NAME MODULE PACKAGE [LDFLAGS]: builds a package of programs/MODULE or of its dependencies as $bin/NAME.
go_build() {
    local name=$1 module=$2 package=$3 key
    key=$(content_of "programs/$module")
    if [[ ! -x $bin/$name || "$(cat "$bin/.$name" 2>/dev/null)" != "$key" ]]; then
        command -v go >/dev/null || die "install Go 1.21 or newer"
        say "building $name"
        rm -f "$bin/$name"
        # Ignore the workspace and the version control around these modules.
        CGO_ENABLED=0 GOFLAGS='-trimpath -buildvcs=false' GOWORK=off go -C "$here/programs/$module" build \
            -gcflags all=-dwarf=false -ldflags "-s -w ${4:-}" -o "$bin/$name" "$package"
        printf '%s\n' "$key" >"$bin/.$name"
    fi
}

# install_helm NAME CONDA_PACKAGE GO_PACKAGE: installs a version of Helm as $bin/NAME.
install_helm() {
    if install_from_conda "$home/conda/$1" "$2"; then
        ln -sf "$home/conda/$1/bin/helm" "$bin/$1"
    else
        go_build "$1" tools "$3"
    fi
}

# The tools of `up`. kubectl is copied from the node image.
install_tools() {
    go_build kind tools sigs.k8s.io/kind
    install_helm helm "$conda_helm" helm.sh/helm/v3/cmd/helm
    install_helm helm4 "$conda_helm4" helm.sh/helm/v4/cmd/helm
}

# install_kubernetes: sets `kubernetes_bin` to a directory with all kubernetes_programs.
install_kubernetes() {
    kubernetes_bin=$home/conda/kubernetes/bin
    if install_from_conda "${kubernetes_bin%/bin}" "${conda_kubernetes[@]}"; then
        return
    fi
    local package program version versions=''
    version=$(version_of node k8s.io/kubernetes)
    for package in k8s.io/component-base/version k8s.io/client-go/pkg/version; do
        versions+=" -X $package.gitVersion=$version -X $package.gitMajor=1 -X $package.gitMinor=34 -X $package.gitTreeState=clean"
    done
    go_build kube node ./kube "$versions"
    kubernetes_bin=$home/from-source
    mkdir -p "$kubernetes_bin"
    for program in "${kubernetes_programs[@]}"; do
        ln -f "$bin/kube" "$kubernetes_bin/$program"
    done
}

# The programs of the node image.
install_node_programs() {
    install_kubernetes
    go_build etcd node ./etcd
    go_build coredns node ./coredns
    go_build kindnetd node ./kindnetd
    go_build local-path-provisioner node github.com/rancher/local-path-provisioner
}
