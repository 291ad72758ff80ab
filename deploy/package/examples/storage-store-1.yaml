# /etc/kuorum/storage-store-1.yaml, for kuorum-storage@store-1. The keys are the flags of `kuorum storage`.
initial-cluster: store-1=https://10.0.1.1:2380,store-2=https://10.0.1.2:2380,store-3=https://10.0.1.3:2380
# Copy store/ca.crl too: the revocation list beside these files is read if it exists.
trusted-ca-file: /etc/kuorum/pki/store/ca.crt
peer-trusted-ca-file: /etc/kuorum/pki/store/ca.crt

# These differ from member to member.
listen-client-urls: https://10.0.1.1:2379
listen-peer-urls: https://10.0.1.1:2380
cert-file: /etc/kuorum/pki/store/store-1.crt
key-file: /etc/kuorum/pki/store/store-1.key
peer-cert-file: /etc/kuorum/pki/store/store-1.crt
peer-key-file: /etc/kuorum/pki/store/store-1.key
