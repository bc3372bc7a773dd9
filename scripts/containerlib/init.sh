#!/bin/bash
# Process 1 of the guest: starts Docker, runs /shared/command, saves its exit status and powers off.
[ $$ = 1 ] || exit 2
export HOME=/root PATH=/usr/sbin:/usr/bin:/sbin:/bin

# start TEXT COMMAND…: starts a daemon, and waits until it logs the text.
start() {
    local log=/run/$2.log
    "${@:2}" &>"$log" &
    daemon=$!
    until grep -qs "$1" "$log"; do
        if ((SECONDS > 300)) || ! kill -0 "$daemon"; then
            tail "$log"
            return 1
        fi
        sleep 1
    done
}

# An emulated context switch takes about a millisecond, so the kernel's default time slices would
# leave little time for work.
lengthen_time_slices() {
    local scheduler=/sys/kernel/debug/sched
    mount -t debugfs debugfs /sys/kernel/debug
    echo NO_WAKEUP_PREEMPTION >$scheduler/features
    echo 20000000 >$scheduler/min_granularity_ns
    echo 100000000 >$scheduler/latency_ns
}

run() {
    stty -onlcr
    ulimit -n 65536
    mkdir -p /dev/shm ~/.docker
    mount -t tmpfs shm /dev/shm
    mount -t cgroup2 cgroup /sys/fs/cgroup
    if [ -e /shared/emulated ]; then lengthen_time_slices; fi
    ip link set lo up
    # Real clients have their own hosts, so their buffers must not throttle the nodes' sockets.
    echo 786432 786432 786432 >/proc/sys/net/ipv4/tcp_mem
    ln -sfn /shared/cli-plugins ~/.docker/cli-plugins
    # dockerd would start containerd itself, but gives up too soon for a busy host.
    start 'successfully booted' containerd || return
    start 'API listen' dockerd --containerd /run/containerd/containerd.sock || return
    cd /shared && bash -e command
}

run
echo $? >/shared/status
kill "$daemon"
wait "$daemon"
sync
echo u >/proc/sysrq-trigger
echo o >/proc/sysrq-trigger
sleep infinity
