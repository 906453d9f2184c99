# Sourced by up and prepare: the image of the nodes. Needs common.sh and programs.sh.

# The image built by ./node-image. Its tag is a hash of its sources.
own_image="hcube-kind-node:$(content_of programs programs.sh pause.c node-image)"
own_image_file=$home/${own_image#*:}.node.tar.zst

has_image() {
    docker image inspect "$1" >/dev/null 2>&1
}

# Sets node_image to an image that is loaded in the engine.
provide_node_image() {
    install_command jq jq
    local kinds_image
    kinds_image=$(grep -oE 'kindest/node:[^"]+' \
        "$(go mod download -json "sigs.k8s.io/kind@$kind" | jq -r .Dir)/pkg/apis/config/defaults/image.go")
    node_image=$own_image
    if has_image "$own_image"; then
        return
    fi
    if [[ ! -e $own_image_file ]]; then
        if has_image "$kinds_image" || { registry_answers && timeout 600 docker pull --quiet "$kinds_image" >&2; }; then
            node_image=$kinds_image
            return
        fi
        say "the registry does not respond: building a node image"
        "$here/node-image" "$own_image"
        install_command zstd zstd
        rm -f "$home"/*.node.tar.zst*
        docker save "$own_image" | zstd -q -T0 -3 -o "$own_image_file.new"
        mv "$own_image_file.new" "$own_image_file"
        return
    fi
    say "loading the node image"
    install_command zstd zstd
    zstd -q -d -c "$own_image_file" | docker load --quiet >/dev/null
}
