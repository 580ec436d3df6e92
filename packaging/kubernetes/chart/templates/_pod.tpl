{{/* The fields that the pods of nodes and proxies share. */}}
{{- define "pgaa.pod" -}}
automountServiceAccountToken: false
# Kubernetes would set variables that begin with PGAA_, as the agent's settings do.
enableServiceLinks: false
{{- /* With another fsGroupChangePolicy each start would open PostgreSQL's files to the group, and PostgreSQL refuses that. */}}
{{- $security := dict "runAsNonRoot" true "runAsUser" 999 "runAsGroup" 999 "fsGroup" 999 "fsGroupChangePolicy" "OnRootMismatch"
  "seccompProfile" (dict "type" "RuntimeDefault") }}
securityContext: {{ mergeOverwrite $security (default dict .Values.podSecurityContext) | toJson }}
{{- range $field, $value := pick .Values "imagePullSecrets" "nodeSelector" "priorityClassName" "tolerations" }}
{{- if $value }}
{{ $field }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end -}}
