# Sourced by the scripts that need Kafka's tools and clients. Needs tests/install.sh and tests/build.sh.

export KAFKA_TOOLS=$cache/kafka-tools

# install_kafka_tools: fills $KAFKA_TOOLS with jars, confluent-kafka and the programs of this directory.
install_kafka_tools() {
    local key jars
    install_command pip3 python3-pip
    install_command mvn maven default-jdk-headless
    install_command go golang-go
    key=$(cat tests/kafka/{pom.xml,install.sh} | sha256sum)
    if [[ "$(cat "$KAFKA_TOOLS/key" 2>/dev/null)" != "$key" ]]; then
        echo "tests/kafka: downloading Kafka's tools" >&2
        rm -rf "$KAFKA_TOOLS"
        for jars in tools streams; do
            mvn -q -B -f tests/kafka/pom.xml -P "$jars" dependency:copy-dependencies -DexcludeArtifactIds=log4j-slf4j-impl \
                "-DoutputDirectory=$KAFKA_TOOLS/$jars" >&2
        done
        python3 -m pip install --quiet --target "$KAFKA_TOOLS/python" confluent-kafka==2.16.2
        printf '%s\n' "$key" >"$KAFKA_TOOLS/key"
    fi
    javac -Xlint:all,-path -Werror -proc:none -cp "$KAFKA_TOOLS/tools/*" -d "$KAFKA_TOOLS/classes" tests/kafka/{members,numbered}/*.java
    go -C tests/kafka build -buildvcs=false -o "$KAFKA_TOOLS/bin/" ./...
}
