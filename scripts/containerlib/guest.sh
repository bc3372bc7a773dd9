#!/usr/bin/env bash
# Runs a command in a QEMU guest that has Docker and no network device, and exits with its status.
#
#   guest.sh DIRECTORY real|instructions COMMAND…
#
# The command runs in the directory, which must contain this library and the image's build context.
# The guest's disk is built once, and the command's changes to it are discarded.
# With `instructions`, an emulated guest's clock follows its work, so a slow host causes no timeouts.
set -euo pipefail
# shellcheck source=/dev/null
. scripts/packages
shared=$1
clock=$2
shift 2
guest=$(realpath -m "${CARGO_TARGET_DIR:-target}/container-guest")

# On a newer processor, the guest would copy memory with instructions that QEMU emulates slowly.
qemu=(qemu-system-x86_64 -cpu 'Nehalem,+rdrand' -m 6G -nodefaults -nic none -display none
    -serial stdio -no-reboot -kernel "$guest/vmlinuz")

# Inside some virtual machines KVM opens but its guest hangs, so only a boot shows that it works.
kvm_works() {
    grep -qwE 'vmx|svm' /proc/cpuinfo || return
    local console
    console=$(timeout 10 "${qemu[@]}" -accel kvm -append 'console=ttyS0 panic=-1' </dev/null 2>&1)
    [[ $console == *'Unable to mount root'* ]]
}

# boot DISCARD COMMAND: QEMU never syncs the disk, because that would only measure the host.
boot() {
    local faster='mitigations=off init_on_alloc=0 tsc=reliable cryptomgr.notests norandmaps'
    echo "$2" >"$shared/command"
    echo 1 >"$shared/status"
    [ "$accelerator" != tcg ] || touch "$shared/emulated"
    "${qemu[@]}" -accel "$accelerator" -initrd "$guest/initrd.img" \
        -append "root=/dev/vda rw init=/start console=ttyS0 quiet loglevel=1 panic=-1 softlockup_panic=1 $faster" \
        -drive "if=virtio,format=raw,cache=unsafe,snapshot=$1,file=$guest/disk" \
        -virtfs "local,mount_tag=shared,security_model=none,path=$shared" </dev/null
    return "$(<"$shared/status")"
}

mapfile -t missing < <(missing_programs qemu-system-x86_64:qemu-system-x86 /sbin/mke2fs:e2fsprogs)
apt_install "${missing[@]}"

if ! cmp --quiet scripts/containerlib/disk.sh "$guest/built-by"; then
    make_debian_root
    echo "== building the guest's disk; the log is $guest/build.log"
    rm -rf --one-file-system "$guest"
    mkdir -p "$guest"
    scripts/containerlib/disk.sh "${debian_root:?}" "$guest" &>"$guest/build.log"
    cp scripts/containerlib/disk.sh "$guest/built-by"
fi

# With one thread per processor under QEMU 7.2, the guest can lock up when a container starts.
# Processors that share a thread spend most of their time waiting for each other, so it gets one.
accelerator=tcg
if kvm_works; then
    accelerator=kvm
    qemu+=(-smp 2)
elif [ "$clock" = instructions ]; then
    qemu+=(-icount shift=1)
fi

layers=$(cat Dockerfile LICENSE packaging/docker/* | cksum)
if [ "$layers" != "$(cat "$guest/layers" 2>/dev/null)" ]; then
    echo "== caching the image's first layers on the guest's disk"
    boot off '
        docker image inspect debian:bookworm-slim &>/dev/null ||
            docker import /base.tar debian:bookworm-slim
        DOCKER_BUILDKIT=1 docker build --quiet --target system --tag system context'
    echo "$layers" >"$guest/layers"
fi

echo "== booting the guest with $accelerator"
boot on "${*@Q}"
