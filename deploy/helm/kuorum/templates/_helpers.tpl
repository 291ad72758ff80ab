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

{{/* Takes (list $ COMPONENT). */}}
{{- define "kuorum.selector" -}}
{app.kubernetes.io/name: kuorum, app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}, app.kubernetes.io/component: {{ last . }}}
{{- end }}

{{/* Takes (list $ COMPONENT), and optionally further labels. The selector's own labels take precedence. */}}
{{- define "kuorum.labels" -}}
{{- $labels := deepCopy ((first .).Values.commonLabels | default dict) }}
{{- range append (slice . 2) (include "kuorum.selector" (slice . 0 2) | fromYaml) }}
{{- $labels = mergeOverwrite $labels (. | default dict) }}
{{- end }}
{{- toJson $labels }}
{{- end }}

{{/* The annotations of an object that must outlive the release. Argo CD would prune it once the chart does not render it. */}}
{{- define "kuorum.keep" -}}
{helm.sh/resource-policy: keep, argocd.argoproj.io/sync-options: "Prune=false,Delete=false", argocd.argoproj.io/compare-options: IgnoreExtraneous}
{{- end }}

{{/* Takes (list $ COMPONENT), and spreads its pods over nodes and zones. */}}
{{- define "kuorum.spread" -}}
{{- $selector := printf "labelSelector: {matchLabels: %s}" (include "kuorum.selector" .) -}}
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
{{- if and (kindIs "float64" $given) (gt $given 9007199254740992.0) }}
{{- fail (printf "quote the value of the flag %s, because Helm rounds a number of this size" $flag) }}
{{- end }}
{{- if and (eq $flag "admission-control") (kindIs "slice" $given) (empty $given) }}
- --admission-control=
{{- end }}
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
