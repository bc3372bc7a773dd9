apiVersion: v1
kind: Service
metadata:
  name: {{ include "redpoll.fullname" . }}-nodes
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "redpoll.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # The nodes become ready only after they have found each other by this name.
  publishNotReadyAddresses: true
  selector:
    {{- include "redpoll.selectorLabels" . | nindent 4 }}
  ports:
    - { name: node, port: 6379, targetPort: node }
    - { name: bus, port: 16379, targetPort: bus }
    - { name: http, port: 9121, targetPort: http }
