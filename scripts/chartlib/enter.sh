#!/bin/sh
# Process 1 of a stand-in container. Its root is read-only, and has this machine's /usr as its image.
#
#   enter.sh ROOT ADDRESS [SOURCE TARGET ro|rw]… -- COMMAND…
set -eu
root=$1 address=$2
shift 2

# The parent closes standard input when it has created eth0.
echo
read -r _ || true
ip -batch - <<END
link set lo up
address add $address dev eth0
link set eth0 up
END

mount --bind "$root" "$root"
for directory in /usr /bin /sbin /lib /lib64 /dev /proc; do
    [ ! -d $directory ] || mount --mkdir --rbind $directory "$root$directory"
done
while [ "$1" != -- ]; do
    mount --mkdir --bind -o "$3" "$1" "$root$2"
    shift 3
done
shift
mount -o remount,bind,ro "$root"
exec chroot "$root" "$@" >&2
