{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "redpoll.metadata" . | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "redpoll.selectorLabels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              {{- include "redpoll.selectorLabels" . | nindent 14 }}
    {{- if (.Values.backup).enabled }}
    - ports: [{ port: 6379 }]
      from:
        - podSelector:
            matchLabels:
              {{- include "redpoll.jobLabels" . | nindent 14 }}
    {{- end }}
    {{- with .Values.networkPolicy.clients }}
    - ports: [{ port: 6380 }]
      from:
        {{- toYaml . | nindent 8 }}
    {{- end }}
    {{- with .Values.networkPolicy.monitoring }}
    - ports: [{ port: 9121 }]
      from:
        {{- toYaml . | nindent 8 }}
    {{- end }}
{{- end }}
