# The manual is docs/operating/kubernetes.md.

# -- `durable` for queues and locks, `single-shard-cache` for a cache that fits one machine, or
# `cache` for a sharded one; see presets/. Both caches have the server's profile `cache`.
# By default `durable`. An upgrade cannot change it.
preset: ""
# -- `cache` or `cache-v2` makes `cache` the default preset, and has no other effect.
profile: ""
# -- The number of shards. By default the preset's: 3 for cache, otherwise 1.
shards: null
# -- The replicas of each primary. By default the preset's: 1 for cache, otherwise 2.
replicasPerShard: null
# -- Further pods. While the cluster shrinks, they keep the nodes running that still have data.
spares: 0
# -- Refuse spares at installation, and upgrades that would lose data. Turn it off to shrink with a
# tool that renders every change as an installation, as `helm template` does.
checkChanges: true

# -- Directives of docs/reference/config.md, which override the preset's. A list repeats its directive.
# They are stored in a ConfigMap, so give a user's password as a hash, or use auth.users.
# A size may have the server's units (1gb) or those of Kubernetes (1Gi).
config:
  # The percentage is of resources.limits.memory.
  maxmemory: 75%
  # repl-backlog-size is by default 8% of maxmemory for durable and 4% for caches, at most 512 MiB.
  # Raise it together with resources.requests.cpu.
  worker-threads: 2
  # cluster-node-timeout is by default 2000.
  cluster-require-full-coverage: "no"
  repl-diskless-sync-delay: 0
  shutdown-on-sigterm: failover
  save: ""

image:
  # -- No image is published. Build the Dockerfile, and push it to your registry.
  repository: redpoll
  # -- By default the chart's appVersion.
  tag: ""
  # -- Such as sha256:0123…. It replaces the tag.
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

auth:
  # -- A Secret with the keys password, replication-password and cluster-secret, and for the
  # ServiceMonitor metrics-password. By default the chart generates one, and upgrades keep it.
  # The optional keys cluster-secret-alternate and replication-password-alternate serve to rotate
  # those two.
  # Pods read the Secret at their start, so change it only with the procedures in
  # docs/operating/kubernetes-maintenance.md.
  existingSecret: ""
  # -- Keep the generated Secret after `helm uninstall`, so that a new installation reuses it.
  keepSecret: false
  # -- Further users by name, each with its ACL rules and the Secret that has its password:
  #   worker: { rules: "~jobs:* +@all -@admin", existingSecret: worker-login, key: password }
  # A pod does not start if such a password is missing or empty.
  users: {}

tls:
  # -- A Secret with the keys tls.crt, tls.key and ca.crt. With it, clients and nodes use only TLS.
  # The certificate needs the usages serverAuth and clientAuth, and the name
  # NAME.NAMESPACE.svc.cluster.local. For the cluster tool it also needs
  # *.NAME-nodes.NAMESPACE.svc.cluster.local. NAME is the objects' name (see fullnameOverride), and
  # cluster.local is clusterDomain.
  existingSecret: ""
  # -- `require`, except while you turn TLS on or off in a running release, by way of `allow` and
  # `prefer`: see docs/operating/kubernetes-maintenance.md.
  mode: require
  # -- Require certificates from clients too.
  authClients: false

# -- The Service for applications, which leads to the gateways.
service:
  # -- The gateways announce the Service's DNS name to cluster clients. For clients outside
  # Kubernetes, set config.gateway-announce to the external host:port.
  type: ClusterIP
  port: 6379
  annotations: {}
  # -- The networks that may use a LoadBalancer, such as 10.0.0.0/8. By default all.
  loadBalancerSourceRanges: []
  # -- PreferClose leads clients to the gateways of their own zone, since Kubernetes 1.31.
  # PreferSameZone and PreferSameNode need 1.34. With "", clients reach all gateways.
  # By default PreferClose for single-shard-cache, if Kubernetes supports it, and otherwise "".
  trafficDistribution: null
clusterDomain: cluster.local

# -- Each pod's volume. A plain upgrade cannot change the size or the class; see the manual.
persistence:
  # -- By default the preset's: 1Gi for cache, otherwise 8Gi.
  # For single-shard-cache, it must be at least maxmemory.
  size: ""
  # -- By default the Kubernetes cluster's default class.
  storageClass: ""
  # -- Retain or Delete the volumes after `helm uninstall`, and after the pods have become fewer.
  retention:
    whenDeleted: Retain
    whenScaled: Retain

resources:
  requests:
    cpu: 250m
  limits:
    memory: 1Gi

# -- Scheduled backups to S3-compatible storage; see docs/operating/kubernetes-backup.md.
backup:
  enabled: false
  schedule: "0 3 * * *"
  # -- Such as Europe/Berlin. By default that of the Kubernetes controllers.
  timeZone: ""
  # -- Start no scheduled backups. Jobs that you create still run.
  suspend: false
  # -- The number of the release's complete backups that stay in the bucket. Backups without keys
  # never displace backups with keys.
  keep: 7
  # -- How often a failed backup is repeated in a new pod, and the time limit for all its attempts.
  retries: 2
  timeoutSeconds: 21600
  s3:
    # -- It must exist.
    bucket: ""
    # -- By default NAMESPACE/NAME.
    prefix: ""
    # -- rclone's name of the provider, such as AWS, Ceph or Minio.
    provider: Other
    # -- A URL. AWS needs only the region.
    endpoint: ""
    region: ""
    # -- AES256 or aws:kms. A bucket that encrypts with KMS needs aws:kms, or uploads fail.
    serverSideEncryption: ""
    # -- The key for aws:kms, such as its ARN.
    kmsKeyId: ""
    # -- A Secret with the keys access-key-id and secret-access-key. Without it, rclone uses the
    # pod's cloud identity, such as the role in serviceAccount.annotations.
    existingSecret: ""
  # -- An image with rclone and a POSIX shell.
  uploaderImage: docker.io/rclone/rclone:1.73.3
  # -- The source of a volume with room for one backup, such as `ephemeral`. By default an emptyDir.
  scratchVolume: {}
  # -- For each container of the Jobs.
  resources: {}
  podLabels: {}
  podAnnotations: {}
  # -- Additions to rclone's container, such as RCLONE_CA_CERT and a volume with that certificate.
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

serviceMonitor:
  # -- Create a ServiceMonitor for the Prometheus operator.
  enabled: false
  interval: 30s
  # -- The labels by which Prometheus selects it.
  labels: {}

prometheusRule:
  # -- Create a PrometheusRule with the alerts of configs/prometheus-alerts.yml, for this release.
  enabled: false
  # -- The job that scrapes the pods; it must begin with "redpoll". By default the ServiceMonitor's.
  job: ""
  # -- With backup.enabled, alert when a backup fails, or none has succeeded for this many hours.
  # It needs kube-state-metrics. 0 turns both alerts off, and 30 suits a daily backup.
  backupMaxAgeHours: 0
  # -- The labels by which Prometheus selects it.
  labels: {}

networkPolicy:
  # -- Admit only the release's own pods, and the peers below.
  enabled: false
  # -- The peers that may use the gateway. By default all pods of the namespace.
  clients:
    - podSelector: {}
  # -- The peers that may use the metrics and the console. With serviceMonitor, list Prometheus.
  monitoring: []

podDisruptionBudget:
  # -- Let a drain evict only one pod at a time.
  enabled: true

# -- What each shard is spread over: `zone` or `host`. A pod without the label
# topology.kubernetes.io/zone, as before Kubernetes 1.35, uses its host in either case.
# The nodes also know their hosts, so `host` is needed only to end the alert for a single zone.
failureDomain: zone
# -- The chart adds the labelSelector. These defaults apply only to hosts that have a zone label.
# The manual has a strict variant.
topologySpreadConstraints:
  - { topologyKey: topology.kubernetes.io/zone, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway }
  - { topologyKey: kubernetes.io/hostname, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway }
nodeSelector: {}
tolerations: []
# -- Unless it has a podAntiAffinity, the chart adds one that prefers the host with the fewest of
# the release's pods. `podAntiAffinity: {}` turns that off.
affinity: {}
priorityClassName: ""
podLabels: {}
podAnnotations: {}

# -- The account of all pods. redpoll itself does not use the Kubernetes API.
serviceAccount:
  create: false
  # -- By default the objects' name with `create`, and otherwise the namespace's default account.
  name: ""
  annotations: {}
  # -- Mount the account's token in the nodes' pods, for extraContainers that need it.
  automountToken: false

# -- Additions to the nodes' pods, in the syntax of a pod's spec.
extraContainers: []
extraInitContainers: []
extraVolumes: []
# -- Additions to the node's container.
extraVolumeMounts: []
extraEnv: []

# -- All nodes of a single shard are unready during a failover. The Service keeps them, and requests
# wait, if periodSeconds × failureThreshold is longer: allow four times cluster-node-timeout.
readinessProbe:
  periodSeconds: 2
  timeoutSeconds: 2
  failureThreshold: 10
# -- The probe also succeeds while a node loads its dataset.
livenessProbe:
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 6
# -- The pause of a rolling update after each pod. Kubernetes before 1.34 does not pause.
minReadySeconds: 10
# -- How long a stopping pod still accepts clients, while it is taken out of the Service.
preStopSeconds: 5
# -- By default a minute, plus 20 seconds for each GB of maxmemory, so that a replica can sync. It
# must cover preStopSeconds, twice shutdown-timeout, and ten more seconds, which the default always
# does. Unless config has shutdown-timeout, the chart derives that from this value. It is how long a
# stopping pod waits while its shard needs it.
terminationGracePeriodSeconds: ""

# -- These two meet the restricted Pod Security Standard. 999 is the image's user.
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
# -- Leave runAsUser, runAsGroup and fsGroup out, so that OpenShift assigns its own IDs.
# The nodes and the backups need no particular IDs.
openshift: false

# -- The name of the objects. By default RELEASE-redpoll, or RELEASE if that contains "redpoll".
fullnameOverride: ""
