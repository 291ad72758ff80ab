{{/*
The pod that issues and renews the certificates. Helm's own functions cannot put a role into a subject.
It takes the root context and a mode: `issue` may create the CAs, and `renew` may not.
*/}}
{{- define "kuorum.certsSpec" -}}
{{- $mode := last . }}
{{- with first . }}
{{- $name := include "kuorum.name" . }}
{{- $host := printf "%s.%s" $name .Release.Namespace -}}
serviceAccountName: {{ $name }}-jobs
restartPolicy: Never
initContainers:
  - name: issue
    {{- include "kuorum.image" . | nindent 4 }}
    {{- include "kuorum.script" (list . "issue-certificates") | nindent 4 }}
    args:
      - --san={{ $name }},{{ $host }},{{ $host }}.svc,{{ $host }}.svc.cluster.local
      {{- range .Values.certificates.extraSANs }}
      - "--san={{ . }}"
      {{- end }}
      {{- with get .Values.apiserver.flags "service-cluster-ip-range" }}
      - "--service-cluster-ip-range={{ join "," . }}"
      {{- end }}
      {{- range include "kuorum.members" . | splitList " " }}
      - --member={{ . }}={{ . }}
      {{- end }}
    env:
      - {name: NAME, value: {{ $name }}}
      - {name: MODE, value: {{ $mode }}}
      - {name: MEMBERS, value: {{ include "kuorum.members" . }}}
      - {name: SERVER, value: "https://{{ $host }}.svc:{{ .Values.apiserver.service.port }}"}
      - {name: LABELS, value: {{ include "kuorum.labels" (list . "certificates") | quote }}}
      - {name: ANNOTATIONS, value: {{ include "kuorum.keep" . | quote }}}
      - {name: DAYS, value: {{ quote .Values.certificates.days }}}
      - {name: RENEW_BEFORE_DAYS, value: {{ quote .Values.certificates.renewBeforeDays }}}
      {{- $replace := .Values.certificates.replace | default dict }}
      - {name: REPLACE_SIGNERS, value: {{ $replace.signers | default list | join " " | quote }}}
      - {name: REPLACE_PHASE, value: {{ $replace.phase | default "" | quote }}}
      - {name: REVOKE, value: {{ .Values.certificates.revoke | default list | join " " | quote }}}
    volumeMounts:
      - {name: pki, mountPath: /kuorum/pki, readOnly: true}
      - {name: serving, mountPath: /kuorum/serving, readOnly: true}
      - {name: store, mountPath: /kuorum/store, readOnly: true}
      - {name: work, mountPath: /kuorum/work}
  - name: apply-certificates
    image: {{ quote .Values.kubectlImage }}
    args: [apply, --server-side, --force-conflicts, --filename=/kuorum/work/certificates.yaml]
    volumeMounts:
      - {name: work, mountPath: /kuorum/work, readOnly: true}
  {{- /* By default, a kubelet updates the files of a Secret within a minute and a half. */}}
  - name: wait-for-kubelets
    {{- include "kuorum.image" . | nindent 4 }}
    command: [sh, -c, "[ ! -e /kuorum/work/renewed ] || sleep 120"]
    volumeMounts:
      - {name: work, mountPath: /kuorum/work, readOnly: true}
containers:
  - name: apply
    image: {{ quote .Values.kubectlImage }}
    args: [apply, --server-side, --force-conflicts, --filename=/kuorum/work/secrets.yaml]
    volumeMounts:
      - {name: work, mountPath: /kuorum/work, readOnly: true}
volumes:
  {{- range list "pki" "serving" }}
  - name: {{ . }}
    secret: {secretName: {{ $name }}-{{ . }}, optional: true, defaultMode: 0440}
  {{- end }}
  - name: store
    configMap: {name: {{ $name }}-store}
  - name: work
    emptyDir: {medium: Memory}
{{- end }}
{{- end }}

{{/* The pod that records the store's first start, after which empty members never found a cluster. */}}
{{- define "kuorum.setupSpec" -}}
{{- $name := include "kuorum.name" . -}}
serviceAccountName: {{ $name }}-jobs
restartPolicy: OnFailure
initContainers:
  - name: wait
    image: {{ quote .Values.kubectlImage }}
    args: [rollout, status, statefulset/{{ $name }}-store]
containers:
  - name: record
    image: {{ quote .Values.kubectlImage }}
    args: [patch, configmap/{{ $name }}-store, "--patch=data: {initial-cluster-state: existing}"]
{{- end }}
