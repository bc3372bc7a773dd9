{{/*
`helm upgrade --reuse-values` keeps the values.yaml with which a release was installed, through all
its upgrades. So every template must accept that newer values are absent, as in
(.Values.backup).enabled.
*/}}

{{/* The objects' name. A StatefulSet with more than 52 characters cannot create pods. */}}
{{- define "redpoll.fullname" -}}
{{- $name := contains .Chart.Name .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name .Chart.Name) }}
{{- .Values.fullnameOverride | default $name | trunc 52 | trimSuffix "-" }}
{{- end }}

{{/* The DNS name for applications. */}}
{{- define "redpoll.host" -}}
{{ include "redpoll.fullname" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The DNS name of all pods, ready or not. */}}
{{- define "redpoll.nodesHost" -}}
{{ include "redpoll.fullname" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "redpoll.secretName" -}}
{{ .Values.auth.existingSecret | default (include "redpoll.fullname" .) | quote }}
{{- end }}

{{/* The label `job` of the release's metrics. */}}
{{- define "redpoll.prometheusJob" -}}
redpoll-{{ .Release.Namespace }}-{{ .Release.Name }}
{{- end }}

{{- define "redpoll.selectorLabels" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "redpoll.labels" -}}
{{ include "redpoll.selectorLabels" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" | quote }}
{{- end }}

{{/* The name, namespace and labels of an object. The labels come last, so that more can follow. */}}
{{- define "redpoll.metadata" -}}
name: {{ include "redpoll.fullname" . | quote }}
namespace: {{ .Release.Namespace | quote }}
labels:
  {{- include "redpoll.labels" . | nindent 2 }}
{{- end }}

{{/* The preset's name. The value `profile` only makes the sharded cache the default. */}}
{{- define "redpoll.preset" -}}
{{ .Values.preset | default (empty .Values.profile | ternary "durable" "cache") }}
{{- end }}

{{/*
The preset with the values applied, as YAML. It also has `nodes`, the number of nodes in its shape,
and `maxmemory` in bytes.
*/}}
{{- define "redpoll.cluster" -}}
{{- $cluster := .Files.Get (printf "presets/%s.yaml" (include "redpoll.preset" .)) | fromYaml }}
{{- range $name, $value := pick .Values "shards" "replicasPerShard" }}
  {{- if not (kindIs "invalid" $value) }}{{ $_ := set $cluster $name $value }}{{ end }}
{{- end }}
{{- $_ := set $cluster.config "gateway-announce" (printf "%s:%v" (include "redpoll.host" .) .Values.service.port) }}
{{- range $name, $value := .Values.config }}
  {{- /* YAML reads yes and no as booleans, and Helm would print a large number with an exponent. */}}
  {{- if kindIs "bool" $value }}{{ $value = ternary "yes" "no" $value }}{{ end }}
  {{- if not (kindIs "slice" $value) }}{{ $value = kindIs "string" $value | ternary $value (toJson $value) }}{{ end }}
  {{- $_ := set $cluster.config $name $value }}
{{- end }}
{{- $memory := dict "setting" (get $cluster.config "maxmemory" | toString) "limit" ((.Values.resources).limits).memory }}
{{- $_ := set $cluster "maxmemory" (include "redpoll.maxmemory" $memory) }}
{{- if not (hasKey $cluster.config "repl-backlog-size") }}
  {{- $sizes := dict "percent" $cluster.backlogPercent "maxmemory" $cluster.maxmemory }}
  {{- $_ := set $cluster.config "repl-backlog-size" (include "redpoll.backlogSize" $sizes) }}
{{- end }}
{{- /* A full sync copies about 100 MB a second, and shutdown-timeout gets half of the period. */}}
{{- $forSync := add 60 (div $cluster.maxmemory 50000000) }}
{{- $forTimeout := get $cluster.config "shutdown-timeout" | int | mul 2 | add .Values.preStopSeconds 10 }}
{{- $grace := toString .Values.terminationGracePeriodSeconds | default (max $forSync $forTimeout) | int }}
{{- $_ := set $cluster "graceSeconds" $grace }}
{{- if not (hasKey $cluster.config "shutdown-timeout") }}
  {{- /* A shutdown waits twice, for a failover and for lagging replicas, and needs ten more seconds. */}}
  {{- $seconds := sub $grace (add .Values.preStopSeconds 10) }}
  {{- $_ := set $cluster.config "shutdown-timeout" (div $seconds 2 | max 1 | toString) }}
{{- end }}
{{- set $cluster "nodes" (mul $cluster.shards (add1 $cluster.replicasPerShard)) | toYaml }}
{{- end }}
