# The defaults of release 0.2.0, which `helm upgrade --reuse-values` keeps. Do not edit.
preset: durable
shards: null
replicasPerShard: null
spares: 0
checkChanges: true
config:
  maxmemory: 75%
  worker-threads: 2
  cluster-node-timeout: 5000
  cluster-require-full-coverage: "no"
  repl-diskless-sync-delay: 0
  shutdown-on-sigterm: failover
  save: ""
image:
  repository: redpoll
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []
auth:
  existingSecret: ""
tls:
  existingSecret: ""
  authClients: false
service:
  type: ClusterIP
  port: 6379
  annotations: {}
clusterDomain: cluster.local
persistence:
  size: ""
  storageClass: ""
resources:
  requests:
    cpu: 250m
  limits:
    memory: 1Gi
serviceMonitor:
  enabled: false
  interval: 30s
  labels: {}
networkPolicy:
  enabled: false
  clients:
    - podSelector: {}
  monitoring: []
podDisruptionBudget:
  enabled: true
failureDomain: zone
topologySpreadConstraints:
  - { topologyKey: topology.kubernetes.io/zone, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway }
  - { topologyKey: kubernetes.io/hostname, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway }
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
podLabels: {}
podAnnotations: {}
readinessProbe:
  periodSeconds: 2
  timeoutSeconds: 2
  failureThreshold: 10
livenessProbe:
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 6
minReadySeconds: 10
preStopSeconds: 5
terminationGracePeriodSeconds: 60
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 999
  runAsGroup: 999
  fsGroup: 999
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
fullnameOverride: ""
