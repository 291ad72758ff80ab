{{- $name := include "kuorum.name" . }}
{{- $component := list . "apiserver" -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-apiserver
  labels: {{ include "kuorum.labels" $component }}
spec:
  replicas: {{ .Values.apiserver.replicas }}
  strategy:
    rollingUpdate:
      maxSurge: 1
      # With required anti-affinity, there may be no node for an additional pod.
      maxUnavailable: {{ eq .Values.apiserver.antiAffinity "required" | ternary 1 0 }}
  selector:
    matchLabels: {{ include "kuorum.selector" $component }}
  template:
    {{- include "kuorum.pod" (list . "apiserver" (include "kuorum.apiserverSpec" .)) | nindent 4 }}

{{- define "kuorum.apiserverSpec" }}
{{- $name := include "kuorum.name" . }}
{{- $secrets := list "serving" "service-account" "front-proxy" "store-front-end" }}
{{ include "kuorum.spread" (list . "apiserver") }}
# After the shutdown delay, a front-end drains its watches for up to 80 s.
terminationGracePeriodSeconds: 120
containers:
  - name: apiserver
    {{- include "kuorum.image" . | nindent 4 }}
    command: [kuorum, apiserver]
    args:
      - --storage-servers={{ include "kuorum.clientURLs" . }}
      - --storage-cafile=/kuorum/store-front-end/ca.crt
      - --storage-certfile=/kuorum/store-front-end/tls.crt
      - --storage-keyfile=/kuorum/store-front-end/tls.key
      - --client-ca-file=/kuorum/serving/ca.crt
      {{- if .Values.certificates.revoke }}
      - --client-ca-crl-file=/kuorum/serving/ca.crl
      {{- end }}
      - --tls-cert-file=/kuorum/serving/tls.crt
      - --tls-private-key-file=/kuorum/serving/tls.key
      - --service-account-signing-key-file=/kuorum/service-account/tls.key
      - --proxy-client-cert-file=/kuorum/front-proxy/tls.crt
      - --proxy-client-key-file=/kuorum/front-proxy/tls.key
      - --requestheader-client-ca-file=/kuorum/front-proxy/ca.crt
      - --requestheader-allowed-names=front-proxy-client
      - --requestheader-username-headers=X-Remote-User
      - --requestheader-uid-headers=X-Remote-Uid
      - --requestheader-group-headers=X-Remote-Group
      - --requestheader-extra-headers-prefix=X-Remote-Extra-
      {{- include "kuorum.flags" .Values.apiserver.flags | trim | nindent 6 }}
    ports:
      - {name: https, containerPort: 6443}
    startupProbe:
      httpGet: {scheme: HTTPS, port: https, path: /livez}
      periodSeconds: 2
      timeoutSeconds: 5
      failureThreshold: 1800
    # A restart does not bring the store back, and would end the reads from memory.
    livenessProbe:
      httpGet: {scheme: HTTPS, port: https, path: "/livez?exclude=etcd"}
      timeoutSeconds: 15
      failureThreshold: 8
    readinessProbe:
      httpGet: {scheme: HTTPS, port: https, path: /readyz}
      periodSeconds: 3
      timeoutSeconds: 15
    volumeMounts:
      {{- range $secrets }}
      - {name: {{ . }}, mountPath: /kuorum/{{ . }}, readOnly: true}
      {{- end }}
volumes:
  {{- range $secrets }}
  - name: {{ . }}
    secret: {secretName: {{ $name }}-{{ . }}, defaultMode: 0440}
  {{- end }}
{{- end }}
