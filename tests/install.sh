# Sourced by the scripts for developers: their help, and the installation of missing tools. Needs `set -euo pipefail` in
# its caller.

# help_if_asked ARGUMENT...: prints the comment at the top of the calling script and ends it, if an argument asks for help.
help_if_asked() {
    local argument
    for argument in "$@"; do
        case $argument in
            --) return ;;
            -h | --help) sed -n '2,/^[^#]/ { /^[^#]/d; s/^# \{0,1\}//; p }' "$0"; exit ;;
        esac
    done
}

# update_packages COMMAND PACKAGE...: prepares the installation of a missing command, and sets `as_root`. Fails without apt-get, or
# if sudo asks for a password.
update_packages() {
    as_root=()
    if [[ $(id -u) != 0 ]]; then
        as_root=(sudo -n)
    fi
    if ! command -v apt-get >/dev/null || { ((${#as_root[@]})) && ! sudo -n true 2>/dev/null; }; then
        echo "$0: '$1' is missing; install it (Debian: ${*:2}) and run this again" >&2
        return 1
    fi
    echo "$0: installing ${*:2} for '$1'" >&2
    "${as_root[@]}" apt-get update -qq
}

# install_command COMMAND PACKAGE...: installs Debian packages if the command is not on the path.
install_command() {
    command -v "$1" >/dev/null && return
    update_packages "$@" || return
    "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${@:2}"
}

# install_header HEADER PACKAGE: installs a Debian package if a C header is missing.
install_header() {
    [[ -e /usr/include/$1 ]] || install_command "$@"
}

# install_from_conda DIRECTORY PACKAGE=VERSION=BUILD...: puts these builds of conda-forge below DIRECTORY, without their
# dependencies. Fails without micromamba, on other processors than x86-64, and if the download fails. Callers then build from source.
install_from_conda() {
    local directory=$1
    shift
    [[ "$(cat "$directory/.packages" 2>/dev/null)" != "$*" ]] || return 0
    command -v micromamba >/dev/null && [[ $(uname -sm) == 'Linux x86_64' ]] || return
    echo "$0: installing $* from conda-forge" >&2
    rm -rf "$directory"
    micromamba create --quiet --yes --no-deps --override-channels --channel conda-forge --prefix "$directory" "$@" >&2 || return
    printf '%s\n' "$*" >"$directory/.packages"
}

# extract_command COMMAND PACKAGE DIRECTORY: puts one program of a Debian package into a directory, if it is not on the path. The
# package is not installed, so that it starts no service.
extract_command() {
    command -v "$1" >/dev/null && return
    update_packages "$1" "$2" || return
    local work
    work=$(mktemp -d)
    (cd "$work" && apt-get download -qq "$2" && dpkg-deb --extract ./*.deb .)
    install -D "$work/usr/bin/$1" "$3/$1"
    rm -rf "$work"
}
