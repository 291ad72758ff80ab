# /etc/kuorum/apiserver.yaml, for kuorum-apiserver. The keys are the flags of `kuorum apiserver`.
storage-servers: [https://10.0.1.1:2379, https://10.0.1.2:2379, https://10.0.1.3:2379]
# Copy store/ca.crl too: members are checked against the revocation list beside this file.
storage-cafile: /etc/kuorum/pki/store/ca.crt
storage-certfile: /etc/kuorum/pki/store/front-end.crt
storage-keyfile: /etc/kuorum/pki/store/front-end.key

tls-cert-file: /etc/kuorum/pki/apiserver.crt
tls-private-key-file: /etc/kuorum/pki/apiserver.key
# Copy ca.crl too: the revocation list beside this file is read if it exists.
client-ca-file: /etc/kuorum/pki/ca.crt
service-account-signing-key-file: /etc/kuorum/pki/sa.key
kubelet-client-certificate: /etc/kuorum/pki/apiserver-kubelet-client.crt
kubelet-client-key: /etc/kuorum/pki/apiserver-kubelet-client.key

# For extension servers, such as metrics-server.
proxy-client-cert-file: /etc/kuorum/pki/front-proxy-client.crt
proxy-client-key-file: /etc/kuorum/pki/front-proxy-client.key
requestheader-client-ca-file: /etc/kuorum/pki/front-proxy-ca.crt
requestheader-allowed-names: front-proxy-client
requestheader-username-headers: X-Remote-User
requestheader-uid-headers: X-Remote-Uid
requestheader-group-headers: X-Remote-Group
requestheader-extra-headers-prefix: X-Remote-Extra-

enable-admission-plugins: NodeRestriction
# Most network and storage plugins run privileged containers.
allow-privileged: true
# Time for the load balancer to detect a shutdown.
shutdown-delay-duration: 3s
# Remove this where a kube-controller-manager runs.
controllers: "*"
