{{/* The fields that the pods of the nodes and of the Jobs have in common. */}}
{{- define "redpoll.podFields" -}}
enableServiceLinks: false
{{- with include "redpoll.serviceAccountName" . }}
serviceAccountName: {{ quote . }}
{{- end }}
{{- $context := .Values.podSecurityContext }}
{{- if .Values.openshift }}
  {{- $context = omit ($context | default dict) "runAsUser" "runAsGroup" "fsGroup" }}
{{- end }}
securityContext:
  {{- toYaml $context | nindent 2 }}
{{- range $name, $value := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" }}
{{- if $value }}
{{ dict $name $value | toYaml }}
{{- end }}
{{- end }}
{{- end }}

{{/*
The nodes' affinity: the values', and an anti-affinity by host unless the values have their own.

The spread constraints are not enough, because the scheduler ignores all of them on a host that
lacks the label of any one. The default is not in values.yaml, so that --reuse-values gets it too.
*/}}
{{- define "redpoll.affinity" -}}
{{- $affinity := .Values.affinity | default dict }}
{{- with $affinity }}{{ toYaml . }}{{ end }}
{{- if not (hasKey $affinity "podAntiAffinity") }}
podAntiAffinity:
  preferredDuringSchedulingIgnoredDuringExecution:
    - weight: 100
      podAffinityTerm:
        topologyKey: kubernetes.io/hostname
        labelSelector:
          matchLabels:
            {{- include "redpoll.selectorLabels" . | nindent 12 }}
{{- end }}
{{- end }}

{{/* Empty for the namespace's default account. */}}
{{- define "redpoll.serviceAccountName" -}}
{{- $account := .Values.serviceAccount | default dict }}
{{- $account.name | default (empty $account.create | ternary "" (include "redpoll.fullname" .)) }}
{{- end }}

{{/* The fields that select redpoll's image. */}}
{{- define "redpoll.image" -}}
{{- $image := printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) }}
{{- with .Values.image.digest }}{{ $image = printf "%s@%s" $.Values.image.repository . }}{{ end -}}
image: {{ quote $image }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- end }}

{{/* A variable's value, quoted. The kubelet would expand $(NAME) in it. */}}
{{- define "redpoll.literal" -}}
{{ replace "$" "$$" . | quote }}
{{- end }}
