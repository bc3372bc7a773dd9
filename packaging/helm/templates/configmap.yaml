apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "redpoll.metadata" . | nindent 2 }}
data:
  redpoll.conf: |
    {{- include "redpoll.config" . | nindent 4 }}
  start.sh: |
    {{- .Files.Get "files/start.sh" | trim | nindent 4 }}
