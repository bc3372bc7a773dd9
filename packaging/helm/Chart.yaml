apiVersion: v2
name: redpoll
description: A Redis-compatible cluster that runs itself, behind one address
type: application
version: 0.8.0-dev
appVersion: "0.8.0-dev"
kubeVersion: ">=1.27.0-0"
keywords: [redis, valkey, cache, cluster]
