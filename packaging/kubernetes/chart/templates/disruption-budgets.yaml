{{- $name := include "pgaa.name" . }}
{{- $components := dict "database" $name }}
{{- if not (include "pgaa.isWitness" .) }}{{ $_ := set $components "proxy" (print $name "-proxy") }}{{ end }}
{{- range $component, $_ := $components }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ . }}
  labels: {{ include "pgaa.labels" (list $ . $component) }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: {{ . }}}
{{- end }}
