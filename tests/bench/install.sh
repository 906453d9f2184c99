# Sourced by run. Installs the systems that hcube is compared with, in $home. Each install_* prints its errors and returns
# whether the system is installed.

source "$(dirname "${BASH_SOURCE[0]}")/../install.sh"

readonly nats_version=v2.15.2

say() { echo "tests/bench: $*" >&2; }

# installed KEY NAME: whether $home/NAME is installed in this version.
installed() {
    [[ -e $home/$2 && "$(cat "$home/.$2" 2>/dev/null)" == "$1" ]]
}

install_nats() {
    installed "$nats_version" nats-server && return
    install_command go golang-go || return
    say "building nats-server $nats_version"
    local folder=$home/.new-nats
    rm -rf "$folder"
    # Ignore the workspace and the version control around this directory.
    GOBIN=$folder CGO_ENABLED=0 GOFLAGS='-trimpath -buildvcs=false' GOWORK=off \
        go install -ldflags '-s -w' "github.com/nats-io/nats-server/v2@$nats_version" || return
    mv -f "$folder/nats-server" "$home/nats-server" || return
    rm -rf "$folder"
    printf '%s\n' "$nats_version" >"$home/.nats-server"
}

install_kafka() {
    local key folder=$home/.new-kafka
    install_command javac default-jdk-headless || return
    key=$(sha256sum <tests/bench/kafka/pom.xml)
    installed "$key" kafka && return
    install_command mvn maven || return
    say "downloading the jars of Kafka"
    rm -rf "$folder" "$home/kafka"
    mvn -q -B -f tests/bench/kafka/pom.xml dependency:copy-dependencies "-DoutputDirectory=$folder" >&2 || return
    mv "$folder" "$home/kafka" || return
    printf '%s\n' "$key" >"$home/.kafka"
}
