{{/* The fields that the pods of nodes and proxies share. */}}
{{- define "pgaa.pod" -}}
automountServiceAccountToken: false
# Kubernetes would set variables that begin with PGAA_, as the agent's settings do.
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 999
  runAsGroup: 999
  fsGroup: 999
  # Otherwise each start would open PostgreSQL's files to the group, and PostgreSQL refuses that.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- range $field, $value := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" }}
{{- if $value }}
{{ $field }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end -}}
