{{- if not .Values.auth.existingSecret }}
{{- $previous := (lookup "v1" "Secret" .Release.Namespace (include "redpoll.fullname" .)).data | default dict }}
apiVersion: v1
kind: Secret
metadata:
  {{- include "redpoll.metadata" . | nindent 2 }}
  {{- if .Values.auth.keepSecret }}
  annotations:
    helm.sh/resource-policy: keep
  {{- end }}
data:
  {{- range list "password" "replication-password" "metrics-password" "cluster-secret" }}
  {{ . }}: {{ get $previous . | default (randAlphaNum 32 | b64enc) | quote }}
  {{- end }}
{{- end }}
