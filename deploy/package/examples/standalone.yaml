# /etc/kuorum/standalone-NAME.yaml, for kuorum-standalone@NAME. The keys are the flags of `kuorum standalone`. The unit
# sets --name, --data-dir and --pki-dir.

# The API is served on port 6443 of all interfaces.
advertise-address: 10.0.1.1

# Most network and storage plugins run privileged containers.
allow-privileged: true

# The member's ports, which require a certificate of the store's CA. The default is loopback, where no other member can join.
listen-client-urls: https://10.0.1.1:2379
listen-peer-urls: https://10.0.1.1:2380
