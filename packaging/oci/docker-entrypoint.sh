#!/bin/bash
# The image's entry point. It takes the commands of pgaa-agent, and those of the official PostgreSQL image: `postgres` with
# its options, these options alone, or any other program.
set -euo pipefail

# initdb and peer authentication need a name for a user ID that `docker run --user` has chosen.
if ! getent passwd "$UID" >/dev/null; then
    NSS_WRAPPER_PASSWD=$(mktemp)
    echo "postgres:x:$UID:$(id -g)::/var/lib/postgresql:/bin/bash" >"$NSS_WRAPPER_PASSWD"
    export LD_PRELOAD=libnss_wrapper.so NSS_WRAPPER_PASSWD NSS_WRAPPER_GROUP=/etc/group
fi

case "${1:-} ${2:-}" in
    # A server in a container of its own, or a question.
    'postgres -D'* | 'postgres --version' | 'postgres -V' | 'postgres --help' | 'postgres --describe-config') exec "$@" ;;
esac
case ${1:-} in
    haproxy)
        # HAProxy splits a variable only at spaces.
        [[ ! -v PGAA_POSTGRES__CLIENTS ]] || export CLIENTS=${PGAA_POSTGRES__CLIENTS//,/ }
        exec "$@"
        ;;
    postgres) exec pgaa-agent container -- "${@:2}" ;;
    '' | -h | --help | -V | --version | -v* | --verbose | --socket* | --config | --config=* | --config-dir*) ;;
    -*) exec pgaa-agent container -- "$@" ;;
    *) ! type -P "$1" >/dev/null || pgaa-agent help "$1" &>/dev/null || exec "$@" ;;
esac
exec pgaa-agent "$@"
