#!/bin/sh
# Creates the certificates that are missing, renews those that expire soon, and writes the manifests of their Secrets.
# The arguments go to `kuorum pki init`. The Secret NAME-pki keeps the whole directory between runs.
set -eu
umask 077
mkdir -p /kuorum/work/pki/store
cd /kuorum/work/pki

if [ -e /kuorum/pki/archive.tar ]; then
    tar -xf /kuorum/pki/archive.tar
elif [ -e /kuorum/store/initial-cluster-state ] || [ -e /kuorum/serving/ca.crt ]; then
    # The store's ConfigMap records its first start, and remains even if all Secrets are deleted.
    echo "The store or its certificates exist without the Secret $NAME-pki, and new CAs would lock out every client." >&2
    echo "Restore $NAME-pki, or set certificates.generate=false." >&2
    exit 1
fi

# Without this, the CronJob would replace lost CAs unattended, or race with the first Job.
for file in ca.key front-proxy-ca.key store/ca.key sa.key; do
    if [ "$MODE" = renew ] && [ ! -e $file ]; then
        echo "The Secret $NAME-pki is missing or lacks $file, which a renewal never creates. Restore that Secret." >&2
        exit 1
    fi
done

# `init` keeps a serving certificate even if its names have changed.
[ "$(cat arguments 2>/dev/null)" = "$*" ] || rm -f apiserver.crt apiserver.key
echo "$*" >arguments
kuorum pki init --dir . --days "$DAYS" "$@"
kuorum pki scraper --dir . --days "$DAYS"

kuorum pki rotate --dir . --days "$DAYS" --expiring-within "$RENEW_BEFORE_DAYS"
for signer in $REPLACE_SIGNERS; do kuorum pki replace "$signer" --phase "$REPLACE_PHASE" --dir . --days "$DAYS"; done

cp store/ca.crl ../previous.crl
store_certificates=$(cat store/*.crt)
for serial in $REVOKE; do
    # The value is hexadecimal even if it has no letter. With more than 40 digits, it is a fingerprint.
    [ ${#serial} -gt 40 ] || serial=0x$serial
    status=0
    kuorum pki revoke --serial "$serial" --dir . --days "$DAYS" >&2 || status=$?
    case $MODE:$status in
        *:0) ;;
        # Status 3 means that the fingerprint is unknown.
        # The directory forgets certificates long after they expire, which must not stop renewals.
        renew:3) ;;
        *) exit 1 ;;
    esac
done
# The pod waits if this file exists, so that the renewed certificates arrive before the list that rejects the old ones.
[ "$(cat store/*.crt)" = "$store_certificates" ] || touch ../renewed

kuorum pki list --dir .
kuorum kubeconfig --pki-dir . --name "$NAME" --server "$SERVER" >../kubeconfig
tar -cf ../archive.tar -- *

# secret NAME KEY=FILE...
secret() {
    printf -- '---\napiVersion: v1\nkind: Secret\nmetadata: {name: %s, labels: %s, annotations: %s}\ndata:\n' \
        "$1" "$LABELS" "$ANNOTATIONS"
    shift
    for entry; do
        content=$(base64 -w0 "${entry#*=}")
        echo "  ${entry%%=*}: $content"
    done
}

# tls_secret NAME CERTIFICATE CA [KEY=FILE]
tls_secret() {
    secret "$1" "tls.crt=$2.crt" "tls.key=$2.key" "ca.crt=$3.crt" ${4:+"$4"}
    echo "type: kubernetes.io/tls"
}

# secrets LIST: all Secrets, with this revocation list for the store
secrets() {
    # The CAs come first, so that an interrupted run leaves no certificate without them.
    secret "$NAME-pki" archive.tar=../archive.tar
    secret "$NAME-admin" kubeconfig=../kubeconfig
    secret "$NAME-service-account" tls.key=sa.key
    tls_secret "$NAME-serving" apiserver ca "${REVOKE:+ca.crl=ca.crl}"
    tls_secret "$NAME-front-proxy" front-proxy-client front-proxy-ca
    tls_secret "$NAME-apiserver-metrics" metrics ca
    for client in front-end backup operator metrics; do
        tls_secret "$NAME-store-$client" "store/$client" store/ca "ca.crl=$1"
    done
    for member in $MEMBERS; do tls_secret "$member" "store/$member" store/ca "ca.crl=$1"; done
}

secrets ../previous.crl >../certificates.yaml
secrets store/ca.crl >../secrets.yaml
