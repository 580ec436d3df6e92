{{/*
The name that all objects begin with: the release's. An application's chart uses that itself, so as its dependency this one adds
its own name, unless a mesh is installed under the short one. The token's secret outlives the release, as the volumes do.
*/}}
{{- define "pgaa.name" -}}
{{- $token := lookup "v1" "Secret" .Release.Namespace (print .Release.Name "-token") | dig "data" "token" "" | b64dec -}}
{{- if .Values.fullnameOverride -}}
{{- .Values.fullnameOverride -}}
{{- else if or (contains "/charts/" .Template.BasePath | not) (hasPrefix "pgaa1." $token) -}}
{{- .Release.Name -}}
{{- else -}}
{{- printf "%s-%s" .Release.Name .Chart.Name -}}
{{- end -}}
{{- end -}}

{{/* The labels of an object, for (list $ NAME COMPONENT). Selectors can't change, so they use only the name. */}}
{{- define "pgaa.labels" -}}
{{- $root := first . -}}
{{- dict
  "app.kubernetes.io/name" (index . 1)
  "app.kubernetes.io/component" (index . 2)
  "app.kubernetes.io/instance" $root.Release.Name
  "app.kubernetes.io/version" $root.Chart.AppVersion
  "app.kubernetes.io/managed-by" $root.Release.Service
  "helm.sh/chart" (printf "%s-%s" $root.Chart.Name $root.Chart.Version) | toJson -}}
{{- end -}}

{{/* The labels of a pod, for the same arguments. */}}
{{- define "pgaa.podLabels" -}}
{{- merge (include "pgaa.labels" . | fromJson) (default dict (first .).Values.podLabels) | toJson -}}
{{- end -}}
