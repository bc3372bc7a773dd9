#!/usr/bin/env bash
# Builds the guest's kernel, initrd and disk: Debian 12 with Docker, Python and what a kubelet needs.
# Needs root.
#
#   disk.sh DEBIAN_ROOT DIRECTORY
set -euo pipefail
debian_root=$1 directory=$2
root=$directory/root

add_packages() {
    DEBIAN_FRONTEND=noninteractive unshare --mount --pid --fork --mount-proc="$root/proc" \
        chroot "$root" apt-get install -y --no-install-recommends \
        -o Dpkg::Options::=--force-unsafe-io "$@"
    chroot "$root" apt-get clean
}

cp -a "$debian_root" "$root"
install /dev/stdin "$root/usr/sbin/policy-rc.d" <<<$'#!/bin/sh\nexit 101'
chroot "$root" apt-get update

# The stand-in for debian:bookworm-slim. It has the image's packages and no package sources, so that
# the image's setup script runs unchanged without a network.
add_packages ca-certificates redis-tools
tar --create --file "$directory/base.tar" --directory "$root" --exclude=./etc/apt/sources.list \
    --exclude='./var/lib/apt/lists/*' --exclude=./usr/share/{doc,info,locale,man,zoneinfo} .
mv "$directory/base.tar" "$root/"

# A small initrd boots sooner under emulation.
add_packages initramfs-tools
printf '%s\n' MODULES=list BUSYBOX=n >"$root/etc/initramfs-tools/conf.d/modules"
printf '%s\n' virtio_pci virtio_blk crc32c_generic ext4 9pnet_virtio 9p \
    >>"$root/etc/initramfs-tools/modules"
add_packages linux-image-amd64 docker.io iproute2 python3 \
    containernetworking-plugins catatonit busybox-static

# The rest of the start comes from the host, so that a change to it needs no new disk.
mkdir "$root/shared"
install /dev/stdin "$root/start" <<'START'
#!/bin/sh
mount -t 9p -o trans=virtio,msize=512000 shared /shared && exec /shared/containerlib/init.sh
START
cp --dereference "$root"/{vmlinuz,initrd.img} "$directory/"
mke2fs -q -t ext4 -O ^has_journal -E lazy_itable_init=0 -d "$root" "$directory/disk" 16G
rm -rf --one-file-system "$root"
