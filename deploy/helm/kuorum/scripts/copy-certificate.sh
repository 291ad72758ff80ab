#!/bin/sh
# Hands a member its own certificate, and every renewal of it. The pods of a StatefulSet all mount the same Secrets, and
# a subPath mount, which could hide those of the other members, is never updated.
set -eu
umask 077
trap 'exit 0' TERM

# publish TARGET SOURCE...
publish() {
    target=/kuorum/tls/$1
    shift
    content=$(sed '' "$@") # Unlike cat, sed separates files that lack a final newline.
    [ "$content" != "$(cat "$target" 2>/dev/null)" ] || return 0
    echo "$content" >"$target.new"
    mv "$target.new" "$target"
}

own=/kuorum/members/$KUORUM_NAME
while true; do
    publish ca.crt "$own/ca.crt"
    [ ! -e "$own/ca.crl" ] || publish ca.crl "$own/ca.crl"
    publish member.pem "$own/tls.crt" "$own/tls.key"
    sleep 10 &
    wait
done
