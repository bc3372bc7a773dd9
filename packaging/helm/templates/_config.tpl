{{/*
The configuration of all nodes. files/start.sh adds the secrets and each pod's own directives.

A pod that restarts during an upgrade reads the new versions of both with its old image. So they may
set only directives that the previous release knows.
*/}}
{{- define "redpoll.config" -}}
{{- $cluster := include "redpoll.cluster" . | fromYaml -}}
dir /data
http-port 9121
{{ include "redpoll.portDirectives" . | trim }}
cluster-enabled yes
autopilot-seeds {{ include "redpoll.nodesHost" . }}
autopilot-shards {{ $cluster.shards }}
autopilot-replicas {{ $cluster.replicasPerShard }}
{{- if ne (include "redpoll.preset" .) "durable" }}
profile cache
{{- end }}
{{- range $name, $value := $cluster.config }}
{{- range kindIs "slice" $value | ternary $value (list $value) }}
{{ $name }} {{ toString . | include "redpoll.withServerUnits" | default `""` }}
{{- end }}
{{- end }}
{{- end }}
