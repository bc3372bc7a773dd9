#!/bin/sh
# The image's entrypoint. It runs a server as the user redpoll, and any other command as it is.
set -eu

case ${1:--} in
-* | *.conf) set -- redpoll-server "$@" ;;
esac
case "${1##*/} ${2-}" in
"redpoll server" | "redpoll sentinel")
    tool=$2
    shift 2
    set -- "redpoll-$tool" "$@"
    ;;
esac
case ${1##*/} in
redpoll-server | redis-server | valkey-server) ;;
redpoll-sentinel | redis-sentinel | valkey-sentinel) ;;
*) exec "$@" ;;
esac

if [ "$(id -u)" = 0 ] && [ -z "${SKIP_DROP_PRIVS-}" ]; then
    # Only /data is changed: the working directory may be anything.
    if [ -z "${SKIP_FIX_PERMS-}" ]; then
        find /data ! -user redpoll -exec chown --no-dereference redpoll {} + ||
            echo "warning: some files in /data do not belong to the user redpoll" >&2
    fi
    exec setpriv --reuid redpoll --regid redpoll --clear-groups --no-new-privs "$0" "$@"
fi
[ "$(umask)" != 0022 ] || umask 0077
exec "$@"
