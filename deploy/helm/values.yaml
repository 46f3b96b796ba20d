# docs/reference/manifests.md#the-helm-chart explains these values.

# Required, as in registry.example/mortarmq:v0.10.0.
image: ""
imagePullPolicy: IfNotPresent
imagePullSecrets: []

# The objects' names begin with RELEASE-mortarmq. The first replaces that word, and the second all of it.
# Another name is another cluster, with empty volumes.
nameOverride: ""
fullnameOverride: ""
# For all objects and pods.
commonLabels: {}
clusterDomain: cluster.local

# One small broker instead of a cluster of three. Only a restore changes this.
standalone: false
# Only a restore raises this.
shards: 1
# Settings of mortard, such as log_format: json. See docs/reference/config.md.
config: {}

# Users by name, with their grants. Each gets a Secret with its token.
users: {}
# Topics by name, with their settings and consumer groups.
topics: {}

auth:
  # A Secret with users.json, admin.token and prometheus.token, instead of generated users.
  existingSecret: ""
  # A Secret whose key "secret" is the nodes' shared secret.
  existingPeerSecret: ""

tls:
  enabled: true
  # Further DNS names for the certificate.
  extraNames: []
  # Raise this to replace the generated certificate and its key.
  generation: 1
  # A Secret with tls.crt, tls.key and ca.crt.
  existingSecret: ""
  # The issuerRef of cert-manager, such as {name: company-ca, kind: ClusterIssuer}.
  issuer: {}

listeners:
  websocket: true
  kafka: true
  rocketmq: true

service:
  # For the Service at which clients begin.
  annotations: {}

externalKafka:
  # The outside DNS name of each pod. Naming them turns the listener on.
  hosts: []
  serviceType: LoadBalancer
  annotations: {}
  sourceRanges: []

storage:
  # The claims are NAME-RELEASE-0 and so on. A restore goes to a new name.
  name: data
  # By default 100Gi, or 10Gi for a standalone broker.
  size: ""
  # Choose local NVMe: every acknowledgement waits for a flush.
  className: ""

backup:
  # Set it to true for backups. False turns them off and keeps the other values.
  enabled:
  schedule: "0 * * * *"
  # Instead of the schedule, run a writer that keeps the backup seconds behind the brokers.
  follow: false
  # How far back restore.at can go, such as 7d.
  keep: 24h
  # The directory in the bucket or on the volume. A restored cluster needs a new one.
  directory: first
  # A bucket, as s3://bucket or s3://bucket/prefix, instead of a volume.
  url: ""
  # A Secret with the bucket's variables, such as AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_ENDPOINT_URL.
  existingSecret: ""
  # A service account with a web identity that may use the bucket.
  serviceAccountName: ""
  # For all pods that use the backup, whose own volumes are "backup" and "client". They
  # hold files that those variables name, such as the CA in AWS_CA_BUNDLE.
  extraVolumes: []
  extraVolumeMounts: []
  # The rest describes the volume.
  existingClaim: ""
  # By default twice storage.size, and at least 100Gi.
  size: ""
  className: ""
  # A restore mounts the volume on three machines.
  accessMode: ReadWriteMany

restore:
  # A directory in the backup's bucket or volume. While this is set, it is restored and no broker runs.
  from: ""
  # "follow" makes the release a standby. "take-over" closes the backup to its writer, and finishes the restore.
  mode: ""
  # The time to go back to, such as 2030-01-31T12:00:00Z. By default, the newest.
  at: ""

upgrade:
  # Refuse an upgrade unless the cluster can lose a node.
  check: true
  # How long that check waits, and how long a stopping pod waits for the other two.
  waitSeconds: 120
  # How long a new pod is ready before the next one stops. Clients must have learned its address by then: DNS
  # caches usually keep the old one for 30 s, and franz-go its dead connections.
  minReadySeconds: 35
  # How long a pod stays after its handover. Its readiness probe takes 4 s to fail, and then every machine must learn
  # that its Service has no pod.
  stopDelaySeconds: 8

monitoring:
  serviceMonitor: false
  rules: false
  # Consumer groups that may be late without an alert, such as a nightly job. Each is a regular expression.
  batchGroups: []
  dashboard: false
  # Labels by which your Prometheus selects the ServiceMonitor and the rules.
  labels: {}

networkPolicy:
  enabled: true
  # Further peers that may reach the admin port, as in a NetworkPolicy's "from".
  adminFrom: []

ioUring:
  enabled: false
  # The seccomp profile, which must be on every machine.
  profile: mortarmq.json

# By default 2 CPUs and 3Gi for each shard, or 250m and 1Gi for a standalone broker. Set no CPU limit.
resources: {}
# Keep the pods on three different machines.
antiAffinity: true
# For the pods with the brokers' volumes. All pods get its nodeAffinity.
affinity: {}
# By default, different zones are preferred. A constraint without a labelSelector selects the brokers. To require three:
# [{topologyKey: topology.kubernetes.io/zone, maxSkew: 1, minDomains: 3, whenUnsatisfiable: DoNotSchedule}]
topologySpreadConstraints: []
nodeSelector: {}
tolerations: []
priorityClassName: ""
# Each replaces its default as a whole, in all pods. OpenShift chooses the user itself, so there set
# podSecurityContext: {runAsNonRoot: true, fsGroupChangePolicy: OnRootMismatch, seccompProfile: {type: RuntimeDefault}}
podSecurityContext: {}
securityContext: {}

serviceAccount:
  create: false
  # An existing account for all pods, or the name of the one to create.
  name: ""
  annotations: {}
rbac:
  # The hooks' Role, which exists while they run. Without it, give its rights to serviceAccount.name.
  create: true

# For all pods but the brokers'.
jobs:
  # To stay out of a service mesh, for example: {sidecar.istio.io/inject: "false"}
  podLabels: {}
  podAnnotations: {}
  # By default 50m and 64Mi. A restore gets the brokers' resources.
  resources: {}

# The rest is for the brokers' pods.
podLabels: {}
podAnnotations: {}
extraEnv: []
# For files that settings name, such as home_token_file.
extraVolumes: []
extraVolumeMounts: []
