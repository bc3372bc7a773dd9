#!/usr/bin/env bash
# The directory in which the checks of the image run, for scripts to source.

# make_work_directory BINARY: sets work to a temporary directory with the libraries and the image's
# build context. Without a binary, it builds a release. The image's notices are left empty.
make_work_directory() {
    local binary=$1
    if [ -z "$binary" ]; then
        require_build
        cargo build --release --locked --bin redpoll
        binary=${CARGO_TARGET_DIR:-target}/release/redpoll
    fi
    work=$(mktemp -d -t redpoll-containers.XXXXXX)
    trap 'rm -rf --one-file-system "$work"' EXIT
    mkdir -p "$work/context/prebuilt"
    cp -r scripts/{chartlib,containerlib} "$work/"
    cp -r --parents Dockerfile .dockerignore LICENSE compose.yaml packaging/docker "$work/context/"
    strip -o "$work/context/prebuilt/redpoll" "$binary"
    touch "$work/context/prebuilt/THIRD-PARTY-NOTICES"
}
