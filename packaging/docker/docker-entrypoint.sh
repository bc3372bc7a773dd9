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
redpoll-server | redis-server | valkey-server) is_node=yes ;;
redpoll-sentinel | redis-sentinel | valkey-sentinel) is_node=no ;;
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

# Every client of a container is on another machine, so protected mode is off by default. A later
# argument overrides that, and so does a configuration file that may set it.
if [ "$is_node" = yes ]; then
    program=$1
    shift
    case " $* " in
    " -v "* | " --version "* | " -h "* | " --help "* | *" - "*) ;;
    "  " | " --"*) set -- --protected-mode no "$@" ;;
    *)
        file=$1
        if [ -f "$file" ] && ! grep -Eqi '^[[:space:]]*(protected-mode|include)[[:space:]]' "$file"; then
            shift
            set -- "$file" --protected-mode no "$@"
        fi
        ;;
    esac
    set -- "$program" "$@"
fi
exec "$@"
