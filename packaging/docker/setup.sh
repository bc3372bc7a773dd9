#!/bin/sh
# Prepares the image's Debian root: the user, /data, redis-cli, the defaults and the program's names.
set -eu

# The official Redis image has the same IDs, so its volumes can be reused.
groupadd --system --gid 999 redpoll
useradd --system --gid redpoll --uid 999 --home-dir /data --shell /usr/sbin/nologin redpoll
install -d -o redpoll -g redpoll /data

apt-get update
DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends ca-certificates redis-tools
rm -rf /var/lib/apt/lists/*

# Every client of a container is on another machine. The server itself reads this file, so the
# default also holds where the entrypoint is replaced, as by `command:` in Kubernetes.
install -d /usr/local/share/redpoll
echo "protected-mode no" >/usr/local/share/redpoll/server-defaults.conf
chmod 644 /usr/local/share/redpoll/server-defaults.conf

for product in redpoll redis valkey; do
    for tool in server sentinel check-aof check-rdb; do
        ln -s redpoll "/usr/local/bin/$product-$tool"
    done
done
