{{/* Refuses values with which the nodes would not start, or would not work. */}}
{{- define "redpoll.checkValues" -}}
{{- $cluster := include "redpoll.cluster" . | fromYaml }}
{{- $preset := include "redpoll.preset" . }}
{{- $isSingleShardCache := eq $preset "single-shard-cache" }}
{{- /* That preset's profile selects min-replicas-to-ack 1. */}}
{{- $acks := get $cluster.config "min-replicas-to-ack" | default (ternary 1 0 $isSingleShardCache) | int }}
{{- if and .Values.profile (eq $preset "durable") }}
  {{- fail (printf "profile=%s needs the preset cache: leave preset out. A durable release cannot become a cache" .Values.profile) }}
{{- end }}
{{- if $isSingleShardCache }}{{ include "redpoll.checkSingleShardCache" . }}{{ end }}
{{- if hasKey $cluster.config "profile" }}
  {{- fail "the preset selects the profile: replace config.profile by preset=cache" }}
{{- end }}
{{- if and (eq (get $cluster.config "cluster-single-shard" | lower) "yes") (gt (int $cluster.shards) 1) }}
  {{- fail "cluster-single-shard allows only one shard: set config.cluster-single-shard=no if your applications keep each transaction and script within one slot" }}
{{- end }}
{{- if and (not $acks) (lt (int $cluster.shards) 3) }}
  {{- fail "fewer than three shards cannot fail over without min-replicas-to-ack: raise shards, or use preset=single-shard-cache or preset=durable" }}
{{- end }}
{{- if and $acks (le (int $cluster.replicasPerShard) $acks) }}
  {{- fail (printf "min-replicas-to-ack %d needs replicasPerShard of at least %d" $acks (add1 $acks)) }}
{{- end }}
{{- if and (eq (get $cluster.config "autopilot-give-up-lost" | lower) "yes") (or (and $acks (not $isSingleShardCache)) (eq (get $cluster.config "appendonly" | lower) "yes")) }}
  {{- fail "autopilot-give-up-lost is for caches: use preset=cache, without appendonly and min-replicas-to-ack" }}
{{- end }}
{{- if and (get $cluster.config "maxmemory" | hasSuffix "%") (not ((.Values.resources).limits).memory) }}
  {{- fail "maxmemory is a percentage: set resources.limits.memory, or a size in config.maxmemory" }}
{{- end }}
{{- if and .Values.tls.authClients (not .Values.tls.existingSecret) }}
  {{- fail "tls.authClients needs tls.existingSecret" }}
{{- end }}
{{- if not (regexMatch "^[a-z][-a-z0-9]*$" (include "redpoll.fullname" .)) }}
  {{- fail "a Service's name begins with a letter, and has only a-z, 0-9 and dashes: set fullnameOverride" }}
{{- end }}
{{- if pick (merge dict (.Values.podLabels | default dict) ((.Values.backup).podLabels | default dict)) "app.kubernetes.io/name" "app.kubernetes.io/instance" }}
  {{- fail "podLabels must not replace the selector's labels" }}
{{- end }}
{{- if and .Values.service.loadBalancerSourceRanges (ne .Values.service.type "LoadBalancer") }}
  {{- fail "service.loadBalancerSourceRanges needs service.type=LoadBalancer" }}
{{- end }}
{{- if and (.Values.prometheusRule).enabled (not .Values.serviceMonitor.enabled) (not .Values.prometheusRule.job) }}
  {{- fail "prometheusRule needs serviceMonitor.enabled, or your own job's name in prometheusRule.job" }}
{{- end }}
{{- $users := list "default" "replication" "metrics" }}
{{- $lines := get $cluster.config "user" }}
{{- range kindIs "slice" $lines | ternary $lines (list $lines) }}
  {{- $users = append $users (splitList " " . | first) }}
{{- end }}
{{- range .Values.auth.users | default dict | keys }}
  {{- if has . $users }}
    {{- fail (printf "auth.users.%s: the chart or config.user defines that user already" .) }}
  {{- end }}
{{- end }}
{{- range keys $cluster.config }}
  {{- if regexMatch "^(.*-port|port|dir|aclfile|requirepass|(primary|master)(user|auth)|availability-zone|autopilot-(seeds|shards|replicas|host)|cluster-(enabled|secret|announce-ip|announce-hostname))$" . }}
    {{- fail (printf "config.%s conflicts with the chart's own directives: see values.yaml" .) }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Refuses values that do not suit the preset single-shard-cache. */}}
{{- define "redpoll.checkSingleShardCache" -}}
{{- $cluster := include "redpoll.cluster" . | fromYaml }}
{{- if or (gt (int $cluster.shards) 1) (ne (get $cluster.config "cluster-single-shard" | lower) "yes") }}
  {{- fail "preset=single-shard-cache stays a single shard: raise resources.limits.memory, or install another release with preset=cache" }}
{{- end }}
{{- $volume := .Values.persistence.size | default $cluster.volumeSize | include "redpoll.bytes" }}
{{- if and $volume (lt (int64 $volume) (int64 $cluster.maxmemory)) }}
  {{- fail (printf "a replica can receive a full sync into a file: set persistence.size to at least maxmemory, %dMi" (div (add $cluster.maxmemory 1048575) 1048576)) }}
{{- end }}
{{- end }}

{{/* Refuses changes that would lose data or never finish, by the running StatefulSet. */}}
{{- define "redpoll.checkChanges" -}}
{{- $nodes := (include "redpoll.cluster" . | fromYaml).nodes }}
{{- if and .Release.IsInstall .Values.spares }}
  {{- fail "a new cluster forms only without spares: add them in an upgrade" }}
{{- end }}
{{- $running := include "redpoll.running" . | fromYaml }}
{{- with ($running.metadata).annotations }}
  {{- $leaving := sub (get . "redpoll/nodes") $nodes }}
  {{- if semverCompare "<0.7.0-0" (get $running.metadata.labels "app.kubernetes.io/version") }}
    {{- fail "a rolling update starts from release 0.7.0: upgrade to its chart first" }}
  {{- else if ne (get . "redpoll/preset") (include "redpoll.preset" $) }}
    {{- fail (printf "the preset cannot change: set preset=%s, or install another release" (get . "redpoll/preset")) }}
  {{- else if lt (int $.Values.spares) $leaving }}
    {{- fail (printf "this would remove pods that have data: first upgrade with spares=%d, and wait for autopilot_state:ok" $leaving) }}
  {{- end }}
  {{- include "redpoll.checkTlsChange" $ }}
{{- end }}
{{- end }}
