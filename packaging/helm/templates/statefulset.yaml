{{- include "redpoll.checkValues" . }}
{{- if .Values.checkChanges }}{{ include "redpoll.checkChanges" . }}{{ end }}
{{- $cluster := include "redpoll.cluster" . | fromYaml }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "redpoll.metadata" . | nindent 2 }}
  annotations:
    redpoll/preset: {{ include "redpoll.preset" . }}
    redpoll/nodes: {{ $cluster.nodes | quote }}
    redpoll/tls: {{ include "redpoll.tlsStage" . | quote }}
spec:
  serviceName: {{ include "redpoll.fullname" . }}-nodes
  replicas: {{ add $cluster.nodes .Values.spares }}
  # No pod of a new or restarted cluster becomes ready alone.
  podManagementPolicy: Parallel
  minReadySeconds: {{ .Values.minReadySeconds }}
  selector:
    matchLabels:
      {{- include "redpoll.selectorLabels" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "redpoll.selectorLabels" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        checksum/config: {{ print (include "redpoll.config" .) (.Files.Get "files/start.sh") | sha256sum | quote }}
        {{- if include "redpoll.mixesTls" . }}
        redpoll/tls: {{ include "redpoll.tlsStage" . }}
        {{- end }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "redpoll.podFields" . | nindent 6 }}
      automountServiceAccountToken: {{ (.Values.serviceAccount).automountToken | default false }}
      terminationGracePeriodSeconds: {{ $cluster.graceSeconds }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      affinity:
        {{- include "redpoll.affinity" . | trim | nindent 8 }}
      topologySpreadConstraints:
        {{- range .Values.topologySpreadConstraints }}
        - labelSelector:
            matchLabels:
              {{- include "redpoll.selectorLabels" $ | nindent 14 }}
          {{- omit . "labelSelector" | toYaml | nindent 10 }}
        {{- end }}
      {{- with .Values.extraInitContainers }}
      initContainers:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - {{ include "redpoll.container" . | indent 10 | trim }}
        {{- with .Values.extraContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      volumes:
        - name: config
          configMap:
            name: {{ include "redpoll.fullname" . | quote }}
        {{- with .Values.tls.existingSecret }}
        - name: tls
          secret:
            secretName: {{ quote . }}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: {{ (.Values.persistence.retention).whenDeleted | default "Retain" }}
    whenScaled: {{ (.Values.persistence.retention).whenScaled | default "Retain" }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size | default $cluster.volumeSize | quote }}
