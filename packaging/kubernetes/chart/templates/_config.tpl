{{/* The number of nodes in this cluster. */}}
{{- define "pgaa.replicas" -}}
{{- if .Values.sites -}}
{{- if and (empty .Values.addressType) (semverCompare ">=1.36.0-0" .Capabilities.KubeVersion.Version) -}}
{{- fail "this Kubernetes deprecates external IPs: set addressType to LoadBalancer, or to externalIP if the release uses those already" -}}
{{- end -}}
{{- get .Values.sites .Values.site | required "site must be one of the keys of sites" | len -}}
{{- else -}}
{{- .Values.replicas -}}
{{- end -}}
{{- end -}}

{{/* "true" if this cluster has the witness, and empty otherwise. */}}
{{- define "pgaa.isWitness" -}}
{{- with .Values.witnessSite -}}
{{- if ne 1 (dig . list $.Values.sites | len) }}{{ fail "witnessSite must be a key of sites, with one address" }}{{ end -}}
{{- if eq . $.Values.site }}true{{ end -}}
{{- end -}}
{{- end -}}

{{/* The sites that have servers, as JSON. */}}
{{- define "pgaa.serverSites" -}}
{{- default "" .Values.witnessSite | omit .Values.sites | toJson -}}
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
{{- $full := include "pgaa.name" . -}}
{{- $seeds := list -}}
{{- range $v.sites }}{{ $seeds = concat $seeds . }}{{ else -}}
{{- range div $v.replicas 2 | add 1 | max 3 | min $v.replicas | int | until -}}
{{- $seeds = printf "%s-node-%d" $full . | append $seeds -}}
{{- end -}}
{{- end -}}
{{- $names := list -}}
{{- range list $full (print $full "-any") -}}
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
{{- if and (not $v.sites) (gt (int $v.replicas) (len $seeds)) -}}
{{- $_ := set $config.cluster "wanted_nodes" (int $v.replicas) -}}
{{- end -}}
{{- $servers := empty $v.witnessSite | ternary 0 1 | sub (len $seeds) -}}
{{- if eq $v.mode "home" -}}
{{- $_ := set $config "writes" (dict "mode" "home") -}}
{{- $_ := set $config "durability" (dict "copies" (min $servers 2) "confirm" "stored") -}}
{{- end -}}
{{- if $v.sites -}}
{{- $_ := set $config "node" (dict "site" $v.site) -}}
{{- $_ := set $config.network "profile" "wan" -}}
{{- end -}}
{{- $config = mergeOverwrite (deepCopy $config) $v.settings -}}
{{- if include "pgaa.isWitness" . -}}
{{- $_ := set $config.node "role" "witness" -}}
{{- $config = omit $config "backup" "restore" -}}
{{- end -}}
{{- range $section, $keys := $config }}
{{- if $keys }}
[{{ $section }}]
{{- include "pgaa.assignments" (list "" $keys) }}
{{- end }}
{{- end }}
{{- end -}}

{{/* Lines of TOML, for (list PREFIX KEYS). Helm reads the dot in an extension's parameter as a nested map. */}}
{{- define "pgaa.assignments" -}}
{{- range $key, $value := last . }}
{{- if kindIs "map" $value }}
{{- include "pgaa.assignments" (list (print (first $) $key ".") $value) }}
{{- else }}
{{ first $ }}{{ $key }} = {{ toJson $value }}
{{- end }}
{{- end }}
{{- end -}}

{{/* haproxy.cfg. `pgaa-agent balancer` fills in the same template: a line with @NAME@ is repeated for each node. */}}
{{- define "pgaa.haproxy" -}}
{{- $name := include "pgaa.name" . -}}
{{- $local := empty .Values.sites | ternary "" " on-marked-up shutdown-backup-sessions" -}}
{{- $nodes := list -}}
{{- range include "pgaa.services" . | int | until -}}
{{- $nodes = list (print "node-" .) (printf "%s-node-%d" $name .) $local | append $nodes -}}
{{- end -}}
{{- range $site, $addresses := omit (include "pgaa.serverSites" . | fromJson) .Values.site }}{{ range $number, $address := $addresses -}}
{{- $nodes = list (printf "%s-%d" $site $number) $address " backup fastinter 500ms" | append $nodes -}}
{{- end }}{{ end -}}
global
    log stdout format raw local0 notice
    maxconn 4000
{{- $home := empty .Values.sites | ternary "/home" (print "/home/site?name=" (urlquery .Values.site)) }}
{{- range $line := .Files.Get "files/haproxy.cfg" | replace "@PORT@" "7434" | replace "@RESOLVE@" "" | replace "@HOME@" $home | trim | splitList "\n" }}
{{- if contains "@NAME@" $line }}
{{- range $nodes }}
{{ $line | replace "@NAME@" (first .) | replace "@ADDRESS@" (print (index . 1) ":5432") | replace "@SITE@" (last .) }}
{{- end }}
{{- else if $line }}
{{ $line }}
{{- if contains " bind " $line }}
    # The nodes see only the proxy's address.
{{- range dig "postgres" "clients" $.Values.clients $.Values.settings | concat (list "127.0.0.0/8") }}
    acl client src {{ . }}
{{- end }}
    tcp-request connection reject if !client
{{- end }}
{{- end }}
{{- end }}
frontend metrics
    bind :7433
    mode http
    monitor-uri /livez
    http-request use-service prometheus-exporter if { path /metrics }
{{- end -}}
