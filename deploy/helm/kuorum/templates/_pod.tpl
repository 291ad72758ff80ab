{{/*
Takes (list $ COMPONENT SPEC), and returns a pod template. SPEC is the YAML of what only this pod has. The rest is the
same for all pods, or comes from the values under the key COMPONENT.
*/}}
{{- define "kuorum.pod" -}}
{{- $root := first . }}
{{- $component := index . 1 }}
{{- $values := $root.Values }}
{{- $own := get $values $component }}
{{- $spec := fromYaml (last .) }}
{{- with $spec.Error }}{{ fail . }}{{ end }}

{{- range concat ($spec.initContainers | default list) $spec.containers }}
{{- include "kuorum.completeContainer" (list $values (eq .name "sidecar" | ternary "sidecar" $component) .) }}
{{- end }}
{{- include "kuorum.concat" (list $spec "initContainers" $own.extraInitContainers $spec.initContainers) }}
{{- include "kuorum.concat" (list $spec "containers" $spec.containers $own.extraContainers) }}
{{- include "kuorum.concat" (list $spec "volumes" $spec.volumes $own.extraVolumes) -}}

metadata:
  labels: {{ include "kuorum.labels" (list $root $component $own.podLabels) }}
  {{- with $own.podAnnotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  automountServiceAccountToken: {{ eq $component "jobs" }}
  # kuorum could take the variables of a Service named kuorum-… for flags.
  enableServiceLinks: false
  securityContext: {{ toJson $values.podSecurityContext }}
  {{- range $field, $value := merge (pick $values "imagePullSecrets" "priorityClassName") (pick $own "nodeSelector" "tolerations") }}
  {{- if $value }}
  {{ $field }}: {{ toJson $value }}
  {{- end }}
  {{- end }}
  {{- toYaml $spec | nindent 2 }}
{{- end }}

{{/* Takes (list VALUES COMPONENT CONTAINER), and adds to one of the chart's containers what all of them have. */}}
{{- define "kuorum.completeContainer" -}}
{{- $component := index . 1 }}
{{- $own := get (first .) $component }}
{{- $container := last . }}
{{- range $variable := $container.env }}
{{- range $own.extraEnv }}
{{- if eq .name $variable.name }}{{ fail (printf "%s.extraEnv must not set %s, which the chart sets" $component .name) }}{{ end }}
{{- end }}
{{- end }}
{{- include "kuorum.concat" (list $container "env" $container.env $own.extraEnv) }}
{{- include "kuorum.concat" (list $container "envFrom" $container.envFrom $own.extraEnvFrom) }}
{{- include "kuorum.concat" (list $container "volumeMounts" $container.volumeMounts $own.extraVolumeMounts) }}
{{- $_ := set $container "resources" ($own.resources | default dict) }}
{{- $_ = set $container "terminationMessagePolicy" "FallbackToLogsOnError" }}
{{- $_ = set $container "securityContext" (fromYaml "{allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}") }}
{{- end }}

{{/* Takes (list OBJECT FIELD LIST LIST), and sets the field to both lists, unless they are empty. */}}
{{- define "kuorum.concat" -}}
{{- with concat (index . 2 | default list) (last . | default list) }}
{{- $_ := set (first $) (index $ 1) . }}
{{- end }}
{{- end }}
