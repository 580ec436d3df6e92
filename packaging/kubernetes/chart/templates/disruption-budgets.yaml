{{- $name := include "pgaa.name" . }}
{{- range $component, $_ := dict "database" $name "proxy" (print $name "-proxy") }}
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
