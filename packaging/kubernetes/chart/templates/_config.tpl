{{/* The number of nodes in this cluster. */}}
{{- define "pgaa.replicas" -}}
{{- if .Values.sites -}}
{{- get .Values.sites .Values.site | required "site must be one of the keys of sites" | len -}}
{{- else -}}
{{- .Values.replicas -}}
{{- end -}}
{{- end -}}

{{/* The number of the nodes' services. */}}
{{- define "pgaa.services" -}}
{{- include "pgaa.replicas" . | max (empty .Values.sites | ternary .Values.maxReplicas 0) -}}
{{- end -}}

{{- define "pgaa.image" -}}
{{- required "set image to your build of packaging/oci/Containerfile" .Values.image -}}
{{- end -}}

{{/* agent.toml. The founders are more than half of the pods, so that only one mesh can form. */}}
{{- define "pgaa.agent" -}}
{{- $v := .Values -}}
{{- $seeds := list -}}
{{- range $v.sites }}{{ $seeds = concat $seeds . }}{{ else -}}
{{- range div $v.replicas 2 | add 1 | max 3 | min $v.replicas | int | until -}}
{{- $seeds = printf "%s-node-%d" $.Release.Name . | append $seeds -}}
{{- end -}}
{{- end -}}
{{- $names := list -}}
{{- range list .Release.Name (print .Release.Name "-any") -}}
{{- $name := print . "." $.Release.Namespace -}}
{{- $names = list . $name (print $name ".svc") (print $name ".svc." $v.clusterDomain) | concat $names -}}
{{- end -}}
{{- $config := dict
  "cluster" (dict "name" $v.name "bootstrap_expect" (len $seeds) "seeds" $seeds "late_joins_h" 87600)
  "postgres" (dict "database" $v.database "owner" $v.user "clients" $v.clients "data_dir" "/var/lib/postgresql/data")
  "network" (dict "http" "0.0.0.0:7433" "names" $names)
  "paths" (dict "state_dir" "/var/lib/postgresql/pgaa")
  "backup" $v.backup
  "restore" $v.restore -}}
{{- if eq $v.mode "home" -}}
{{- $_ := set $config "writes" (dict "mode" "home") -}}
{{- $_ := set $config "durability" (dict "copies" (len $seeds | min 2) "confirm" "stored") -}}
{{- end -}}
{{- if $v.sites -}}
{{- $_ := set $config "node" (dict "site" $v.site) -}}
{{- $_ := set $config.network "profile" "wan" -}}
{{- end -}}
{{- range $section, $keys := mergeOverwrite (deepCopy $config) $v.settings }}
{{- if $keys }}
[{{ $section }}]
{{- range $key, $value := $keys }}
{{ $key }} = {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}
{{- end -}}

{{- define "pgaa.haproxy" -}}
global
    log stdout format raw local0 notice
    maxconn 4000
defaults
    mode tcp
    log global
    option redispatch 1
    option tcpka
    timeout connect 1s
    timeout check 1s
    timeout client 24d
    timeout server 24d
    default-server check port 7434 inter 500ms downinter 250ms fall 2 rise 1 on-marked-down shutdown-sessions
frontend postgres
    bind :5432
    use_backend home if { nbsrv(home) gt 0 }
    default_backend writable
frontend metrics
    bind :7433
    mode http
    monitor-uri /livez
    http-request use-service prometheus-exporter if { path /metrics }
backend home
    option httpchk GET /home{{ if .Values.sites }}/site{{ end }}
    # A draining node answers 404, and ends its sessions itself, between two transactions.
    http-check disable-on-404
{{- include "pgaa.servers" . }}
# For a writer in another site, and for the mode "any" without a majority.
backend writable
    balance first
    option httpchk GET /writable
    http-check disable-on-404
{{- include "pgaa.servers" . }}
{{- range $site, $addresses := omit .Values.sites .Values.site }}
{{- range $number, $address := $addresses }}
    server {{ $site }}-{{ $number }} {{ $address }}:5432 inter 1s downinter 500ms
{{- end }}
{{- end }}
{{- end -}}

{{- define "pgaa.servers" -}}
{{- range include "pgaa.services" . | int | until }}
    server node-{{ . }} {{ $.Release.Name }}-node-{{ . }}:5432
{{- end }}
{{- end -}}
