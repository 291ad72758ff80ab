{{/* The prefix of all names. */}}
{{- define "kuorum.name" -}}
{{ .Release.Name }}{{ if not (contains "kuorum" .Release.Name) }}-kuorum{{ end }}
{{- end }}

{{/* The members' names, separated by spaces. Each is also that of a pod, its Service and its Secret. */}}
{{- define "kuorum.members" -}}
{{ range until (int .Values.store.replicas) }}{{ if . }} {{ end }}{{ include "kuorum.name" $ }}-store-{{ . }}{{ end }}
{{- end }}

{{- define "kuorum.clientURLs" -}}
{{ range $i, $member := include "kuorum.members" . | splitList " " }}{{ if $i }},{{ end }}https://{{ $member }}:2379{{ end }}
{{- end }}

{{/* The variables with which both `kuorum storage` and a restore identify a member. */}}
{{- define "kuorum.memberEnv" -}}
- name: KUORUM_NAME
  valueFrom: {fieldRef: {fieldPath: metadata.name}}
- name: KUORUM_INITIAL_CLUSTER
  value: {{ range $i, $member := include "kuorum.members" . | splitList " " }}{{ if $i }},{{ end }}{{ $member }}=https://{{ $member }}:2380{{ end }}
{{- end }}

{{/* Takes (list $ COMPONENT), as the next three templates do. Those read the values under that key. */}}
{{- define "kuorum.labels" -}}
{app.kubernetes.io/name: kuorum, app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}, app.kubernetes.io/component: {{ last . }}}
{{- end }}

{{/* The start of a pod template, which the caller continues within `spec`. */}}
{{- define "kuorum.pod" -}}
{{- $values := (first .).Values }}
{{- $own := get $values (last .) -}}
metadata:
  labels: {{ include "kuorum.labels" . }}
  {{- with $own.podAnnotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  automountServiceAccountToken: {{ eq (last .) "jobs" }}
  # kuorum could take the variables of a Service named kuorum-… for flags.
  enableServiceLinks: false
  securityContext: {{ toJson $values.podSecurityContext }}
  {{- range $field, $value := merge (pick $values "imagePullSecrets" "priorityClassName") (pick $own "nodeSelector" "tolerations") }}
  {{- if $value }}
  {{ $field }}: {{ toJson $value }}
  {{- end }}
  {{- end }}
{{- end }}

{{/* Spreads a component's pods over nodes and zones. */}}
{{- define "kuorum.spread" -}}
{{- $selector := printf "labelSelector: {matchLabels: %s}" (include "kuorum.labels" .) -}}
affinity:
  podAntiAffinity:
    {{- if eq (get (first .).Values (last .)).antiAffinity "required" }}
    requiredDuringSchedulingIgnoredDuringExecution:
      - topologyKey: kubernetes.io/hostname
        {{ $selector }}
    {{- else }}
    preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 100
        podAffinityTerm:
          topologyKey: kubernetes.io/hostname
          {{ $selector }}
    {{- end }}
topologySpreadConstraints:
  - topologyKey: topology.kubernetes.io/zone
    maxSkew: 1
    whenUnsatisfiable: ScheduleAnyway
    {{ $selector }}
{{- end }}

{{/* What all containers have in common. */}}
{{- define "kuorum.container" -}}
resources: {{ (get (first .).Values (last .)).resources | default dict | toJson }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{- define "kuorum.image" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- end }}

{{/* Takes (list $ NAME), and runs scripts/NAME.sh with the container's `args`. */}}
{{- define "kuorum.script" -}}
command:
  - sh
  - -c
  - |
    {{- (first .).Files.Get (printf "scripts/%s.sh" (last .)) | trim | nindent 4 }}
  - {{ last . }}
{{- end }}

{{/* Turns a map of flags into items of `args`. toJson keeps large numbers out of exponent notation. */}}
{{- define "kuorum.flags" -}}
{{- range $flag, $given := . }}
{{- range $value := kindIs "slice" $given | ternary $given (list $given) }}
{{- if not (kindIs "invalid" $value) }}
- {{ printf "--%s=%s" $flag (kindIs "string" $value | ternary $value (toJson $value)) | quote }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* Turns a `volume` of the values into the spec of a claim. */}}
{{- define "kuorum.claim" -}}
accessModes: [ReadWriteOnce]
resources: {requests: {storage: {{ .size }}}}
{{- with .storageClass }}
storageClassName: {{ quote . }}
{{- end }}
{{- end }}
