#!/usr/bin/env bash
# The installation of the Kubernetes daemons, for scripts to source. control_plane.py starts them.

# install_from_conda PROGRAM PREFIX PACKAGE…: installs the packages, unless PREFIX has the program.
install_from_conda() {
    [ -x "$2/bin/$1" ] ||
        micromamba create --quiet --yes --override-channels --channel conda-forge --prefix "${@:2}"
}

# install_kubernetes DIRECTORY: installs the five daemons, kubectl, etcd and CoreDNS there. Sets
# kubernetes_path to the directories of their programs, in the form of PATH.
install_kubernetes() {
    local kubernetes=$1/kubernetes-server-1.34.3 dns=$1/coredns-1.8.4
    install_from_conda kube-apiserver "$kubernetes" \
        kubernetes-{server,client}="${kubernetes##*-}" etcd=3.4.16
    install_from_conda coredns "$dns" coredns="${dns##*-}"
    # shellcheck disable=SC2034
    kubernetes_path=$kubernetes/bin:$dns/bin
}

# install_storage DIRECTORY: installs rclone and an S3 server there. Sets storage to their prefix.
install_storage() {
    storage=$1/rclone-1.73.3
    install_from_conda weed "$storage" rclone="${storage##*-}" seaweedfs=4.18
}
