{{- /* Rejects what values.schema.json cannot express. This file renders nothing. */}}
{{- $name := include "kuorum.name" . }}
{{- if not (regexMatch "^[a-z][-a-z0-9]{0,43}$" $name) }}
{{- fail (printf "choose another release name: %s must start with a letter, and have no dot and at most 44 characters" $name) }}
{{- end }}

{{- with .Values.certificates }}
{{- if ge (int .renewBeforeDays) (int .days) }}
{{- fail "certificates.renewBeforeDays must be less than certificates.days" }}
{{- end }}
{{- range $key, $value := pick . "extraSANs" "revoke" }}
{{- if and $value (not $.Values.certificates.generate) }}
{{- fail (printf "certificates.%s needs certificates.generate" $key) }}
{{- end }}
{{- end }}
{{- if and .revoke (hasKey $.Values.apiserver.flags "client-ca-crl-file") }}
{{- fail "apiserver.flags.client-ca-crl-file would replace the list of certificates.revoke" }}
{{- end }}
{{- end }}

{{- $service := .Values.apiserver.service }}
{{- range $field, $value := $service }}
{{- if and $value (hasPrefix "loadBalancer" $field) (ne $service.type "LoadBalancer") }}
{{- fail (printf "apiserver.service.%s needs the type LoadBalancer" $field) }}
{{- else if and $value (has $field (list "nodePort" "externalTrafficPolicy")) (eq $service.type "ClusterIP") }}
{{- fail (printf "apiserver.service.%s needs the type NodePort or LoadBalancer" $field) }}
{{- end }}
{{- end }}

{{- if ne (empty .Values.backup.s3.url) (empty .Values.backup.s3.secretName) }}
{{- fail "backup.s3.url and backup.s3.secretName must be set together" }}
{{- end }}

{{- if hasKey .Values.backup.flags "take-over" }}
{{- fail "backup.flags.take-over would apply at every restart; docs/helm.md shows how to take over a location once" }}
{{- end }}

{{- /* `lookup` finds nothing under Argo CD, so it may only reject an upgrade, and never change a manifest. */}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (print $name "-store") }}
{{- $members := get (first .spec.volumeClaimTemplates).metadata.annotations "kuorum/members" | int }}
{{- if ne $members (int $.Values.store.replicas) }}
{{- fail (printf "store.replicas must stay %d; to change it, restore a snapshot into a new release" $members) }}
{{- end }}
{{- /* A StatefulSet restarts its last pod even if another is down. Without a quorum, there is nothing to protect. */}}
{{- $ready := int .status.readyReplicas }}
{{- /* Later upgrades reuse the values, so the exception names its revision. */}}
{{- $excepted := eq (int $.Values.store.upgradeWhileDegraded) $.Release.Revision }}
{{- if and (lt $ready $members) (gt (mul 2 $ready) $members) (not $excepted) }}
{{- fail (printf "only %d of %d members are ready, so a restart could lose the quorum; repair the store first, or set store.upgradeWhileDegraded=%d" $ready $members $.Release.Revision) }}
{{- end }}
{{- end }}
