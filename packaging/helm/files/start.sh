#!/bin/sh
# Starts a pod's node. The secrets go through standard input, so that no process list shows them.
set -eu

# Escapes every byte, so that a password may contain any character.
escape() {
    printf %s "$1" | od -An -v -tx1 | tr -d '\n' | sed 's/ /\\x/g'
}

metrics_login=off
[ -z "${METRICS_PASSWORD-}" ] || metrics_login="on \">$(escape "$METRICS_PASSWORD")\""
: "${REDISCLI_AUTH:?the password in the Secret is empty}" "${REPLICATION_PASSWORD:?}"

exec redpoll server /etc/redpoll/redpoll.conf - <<END
cluster-announce-ip $POD_IP
cluster-announce-hostname $POD_NAME.$POD_DOMAIN
availability-zone ${ZONE:-$HOST_NAME}
cluster-secret "$(escape "$CLUSTER_SECRET")"
requirepass "$(escape "$REDISCLI_AUTH")"
primaryuser replication
primaryauth "$(escape "$REPLICATION_PASSWORD")"
user replication on ">$(escape "$REPLICATION_PASSWORD")" ~* &* +@all
user metrics $metrics_login +info
${POD_DIRECTIVES-}
END
