# A static pod that replaces kubeadm's kube-apiserver.yaml. deploy/kubeadm/install fills in the placeholders, and adds CA directories.
apiVersion: v1
kind: Pod
metadata:
  name: kube-apiserver
  namespace: kube-system
  labels: {component: kube-apiserver, tier: control-plane}
  annotations: {kubeadm.kubernetes.io/kube-apiserver.advertise-address.endpoint: "@HOST@:6443"}
spec:
  hostNetwork: true
  priorityClassName: system-node-critical
  priority: 2000001000
  terminationGracePeriodSeconds: 90
  containers:
  - name: kube-apiserver
    image: "@IMAGE@"
    imagePullPolicy: IfNotPresent
    command:
    - kube-apiserver
    - --advertise-address=@ADDRESS@
    - --allow-privileged=true
    - --authorization-mode=Node,RBAC
    - --bind-address=@ADDRESS@
    - --client-ca-file=/etc/kubernetes/pki/ca.crt
    - --enable-admission-plugins=NodeRestriction
    - --enable-bootstrap-token-auth=true
    - --etcd-cafile=/etc/kubernetes/pki/etcd/ca.crt
    - --etcd-certfile=/etc/kubernetes/pki/apiserver-etcd-client.crt
    - --etcd-keyfile=/etc/kubernetes/pki/apiserver-etcd-client.key
    - --etcd-servers=@MEMBERS@
    - --kubelet-client-certificate=/etc/kubernetes/pki/apiserver-kubelet-client.crt
    - --kubelet-client-key=/etc/kubernetes/pki/apiserver-kubelet-client.key
    - --kubelet-preferred-address-types=InternalIP,ExternalIP,Hostname
    - --proxy-client-cert-file=/etc/kubernetes/pki/front-proxy-client.crt
    - --proxy-client-key-file=/etc/kubernetes/pki/front-proxy-client.key
    - --requestheader-allowed-names=front-proxy-client
    - --requestheader-client-ca-file=/etc/kubernetes/pki/front-proxy-ca.crt
    - --requestheader-extra-headers-prefix=X-Remote-Extra-
    - --requestheader-group-headers=X-Remote-Group
    - --requestheader-username-headers=X-Remote-User
    - --secure-port=6443
    - --service-account-issuer=https://kubernetes.default.svc.cluster.local
    - --service-account-key-file=/etc/kubernetes/pki/sa.pub
    - --service-account-signing-key-file=/etc/kubernetes/pki/sa.key
    - --service-cluster-ip-range=@SERVICES@
    - --tls-cert-file=/etc/kubernetes/pki/apiserver.crt
    - --tls-private-key-file=/etc/kubernetes/pki/apiserver.key
    startupProbe: {httpGet: {scheme: HTTPS, host: "@ADDRESS@", port: 6443, path: /livez}, periodSeconds: 1, failureThreshold: 240}
    livenessProbe: {httpGet: {scheme: HTTPS, host: "@ADDRESS@", port: 6443, path: /livez}, timeoutSeconds: 15, failureThreshold: 8}
    readinessProbe: {httpGet: {scheme: HTTPS, host: "@ADDRESS@", port: 6443, path: /readyz}, timeoutSeconds: 15, periodSeconds: 1}
    resources:
      requests: {cpu: 100m, memory: 64Mi}
    securityContext:
      runAsUser: 0 # kubeadm's keys are root's
      allowPrivilegeEscalation: false
      readOnlyRootFilesystem: true
      capabilities: {drop: [ALL]}
      seccompProfile: {type: RuntimeDefault}
    volumeMounts:
    - {name: certificates, mountPath: /etc/kubernetes/pki, readOnly: true}
    - {name: public-authorities, mountPath: /etc/ssl/certs, readOnly: true}
  volumes:
  - {name: certificates, hostPath: {path: /etc/kubernetes/pki, type: DirectoryOrCreate}}
  - {name: public-authorities, hostPath: {path: /etc/ssl/certs, type: DirectoryOrCreate}}
