{{- $store := print (include "kuorum.name" .) "-store" }}
{{- $component := list . "store" }}
{{- $labels := include "kuorum.labels" $component -}}
# The setup Job records here that the cluster exists, and a restore records its token. It stays, as the volumes do.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $store }}
  labels: {{ $labels }}
  annotations: {{ include "kuorum.keep" . }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $store }}
  labels: {{ $labels }}
spec:
  replicas: {{ .Values.store.replicas }}
  serviceName: {{ $store }}
  # No member is ready without its peers. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{ include "kuorum.selector" $component }}
  template:
    {{- include "kuorum.pod" (list . "store" (include "kuorum.storeSpec" .)) | nindent 4 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        # Scaling would not change the Raft membership. This template is immutable, so such an upgrade is rejected.
        annotations: {kuorum/members: {{ quote .Values.store.replicas }}}
      spec:
        {{- include "kuorum.claim" .Values.store.volume | nindent 8 }}

{{- define "kuorum.storeSpec" }}
{{- $store := print (include "kuorum.name" .) "-store" }}
{{ include "kuorum.spread" (list . "store") }}
initContainers:
  - name: sidecar
    restartPolicy: Always
    {{- include "kuorum.image" . | nindent 4 }}
    {{- include "kuorum.script" (list . "copy-certificate") | nindent 4 }}
    env:
      {{- include "kuorum.memberEnv" . | nindent 6 }}
    startupProbe:
      exec: {command: [test, -e, /kuorum/tls/member.pem]}
      periodSeconds: 1
      timeoutSeconds: 5
      failureThreshold: 60
    volumeMounts:
      - {name: members, mountPath: /kuorum/members, readOnly: true}
      - {name: tls, mountPath: /kuorum/tls}
      - {name: data, mountPath: /kuorum/data}
containers:
  - name: member
    {{- include "kuorum.image" . | nindent 4 }}
    {{- include "kuorum.script" (list . "start-member") | nindent 4 }}
    args:
      - --data-dir=/kuorum/data/member
      - --listen-client-urls=https://0.0.0.0:2379
      - --listen-peer-urls=https://0.0.0.0:2380
      - --listen-metrics-urls=http://127.0.0.1:2381
      - --advertise-client-urls=https://$(KUORUM_NAME):2379
      - --initial-advertise-peer-urls=https://$(KUORUM_NAME):2380
      - --trusted-ca-file=/kuorum/tls/ca.crt
      - --cert-file=/kuorum/tls/member.pem
      - --key-file=/kuorum/tls/member.pem
      - --peer-trusted-ca-file=/kuorum/tls/ca.crt
      - --peer-cert-file=/kuorum/tls/member.pem
      - --peer-key-file=/kuorum/tls/member.pem
      {{- include "kuorum.flags" .Values.store.flags | trim | nindent 6 }}
    env:
      {{- include "kuorum.memberEnv" . | nindent 6 }}
      - name: KUORUM_INITIAL_CLUSTER_STATE
        valueFrom: {configMapKeyRef: {name: {{ $store }}, key: initial-cluster-state, optional: true}}
      - name: KUORUM_INITIAL_CLUSTER_TOKEN
        valueFrom: {configMapKeyRef: {name: {{ $store }}, key: initial-cluster-token, optional: true}}
      # These are for `kuorum ctl`.
      - {name: KUORUM_ENDPOINTS, value: {{ include "kuorum.clientURLs" . | quote }}}
      - {name: KUORUM_CACERT, value: /kuorum/tls/ca.crt}
      - {name: KUORUM_CERT, value: /kuorum/tls/member.pem}
      - {name: KUORUM_KEY, value: /kuorum/tls/member.pem}
    ports:
      - {name: client, containerPort: 2379}
      - {name: peer, containerPort: 2380}
    # The kubelet has no client certificate, so the probes use loopback. An empty member fails /livez while it
    # waits for its peers.
    startupProbe:
      exec: {command: [kuorum, probe, "http://127.0.0.1:2381/livez"]}
      periodSeconds: 2
      timeoutSeconds: 5
      failureThreshold: 1800
    livenessProbe:
      exec: {command: [kuorum, probe, "http://127.0.0.1:2381/livez"]}
      timeoutSeconds: 5
      failureThreshold: 8
    # Updates and evictions stop the next member once this one is ready, so it must be a voter that has caught up.
    readinessProbe:
      exec:
        command:
          - sh
          - -ec
          - for check in "" /non_learner /linearizable_read; do kuorum probe "http://127.0.0.1:2381/readyz$check"; done
      periodSeconds: 5
      timeoutSeconds: 10
    volumeMounts:
      - {name: tls, mountPath: /kuorum/tls, readOnly: true}
      - {name: data, mountPath: /kuorum/data}
volumes:
  - name: tls
    emptyDir: {medium: Memory}
  - name: members
    projected:
      defaultMode: 0440
      sources:
        {{- range $member := include "kuorum.members" . | splitList " " }}
        - secret:
            name: {{ $member }}
            items:
              {{- range list "ca.crt" "tls.crt" "tls.key" }}
              - {key: {{ . }}, path: {{ $member }}/{{ . }}}
              {{- end }}
        - secret:
            name: {{ $member }}
            optional: true
            items:
              - {key: ca.crl, path: {{ $member }}/ca.crl}
        {{- end }}
{{- end }}
