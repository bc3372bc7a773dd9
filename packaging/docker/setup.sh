#!/bin/sh
# Prepares the image's Debian root: the user, /data, redis-cli and the program's other names.
set -eu

# The official Redis image has the same IDs, so its volumes can be reused.
groupadd --system --gid 999 redpoll
useradd --system --gid redpoll --uid 999 --home-dir /data --shell /usr/sbin/nologin redpoll
install -d -o redpoll -g redpoll /data

apt-get update
DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends ca-certificates redis-tools
rm -rf /var/lib/apt/lists/*

for product in redpoll redis valkey; do
    for tool in server sentinel check-aof check-rdb; do
        ln -s redpoll "/usr/local/bin/$product-$tool"
    done
done
