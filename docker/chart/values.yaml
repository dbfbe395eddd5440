# docs/kubernetes.md shows how these work together.

# Use 1, 3 or 5. Run `katomic cluster remove` before you lower it.
replicas: 3
# The name of the StatefulSet, with which all others begin. By default RELEASE-katomic, or a release name with "katomic".
fullnameOverride: ""

image:
  repository: katomic
  tag: latest
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Each pod's volume. Kubernetes refuses to change these later; resize the claims themselves.
storage:
  size: 50Gi
  # Empty is the default class, and "-" none.
  storageClass: ""
  # The store as in Redpanda's chart, in place of `store` or beside it. These can change later.
  tiered:
    # Properties such as cloud_storage_enabled or cloud_storage_azure_container, except the keys.
    config: {}
    # accessKey and secretKey, each as {name: SECRET, key: KEY}. Azure's shared key is secretKey.
    credentialsSecretRef: {}

# Any of docs/reference/settings.md and docs/reference/security-settings.md, such as `log.retention.ms: 30d`.
# Give secret ones as the variable KATOMIC_SET in extraEnv.
settings: {}

schemaRegistry:
  enabled: true
  port: 8081
httpProxy:
  enabled: true
  port: 8082

# TLS on every port.
tls:
  enabled: false
  # With tls.crt, tls.key and ca.crt.
  existingSecret: ""
  # Clients of every port need a certificate from ca.crt, except for metrics and probes.
  requireClientCertificate: false
  # TLS between nodes. A running cluster gets there in three upgrades: accept, use, require.
  peers: require

# SCRAM logins and ACLs. The admin port then admits only superusers, except for metrics and probes.
auth:
  enabled: false
  # The first superuser, who is created if the cluster has never had a user.
  username: admin
  # With that user's password.
  existingSecret: ""
  passwordKey: password
  # The names of further superusers.
  superusers: []

# Kafka clients outside Kubernetes. Each pod gets a Service of its own.
external:
  enabled: false
  # LoadBalancer or NodePort.
  type: LoadBalancer
  # The port of every load balancer (9094), or the node port of pod 0 (31092), from which the others count up.
  port: null
  # Clients are sent to POD.DOMAIN, or to one of these hosts for each pod. Node ports can share a single host.
  domain: ""
  addresses: []
  annotations: {}
  loadBalancerSourceRanges: []
  # Allows outside access without a login or a client certificate.
  allowAnonymous: false

# Spreads the pods over zones, and lets consumers with `client.rack` read in their own.
racks:
  enabled: false
  topologyKey: topology.kubernetes.io/zone
  # The pod's label with its rack. By default topologyKey: Kubernetes 1.35 copies the zone and the region from the node.
  podLabel: ""

# For the backup and tiered storage: a bucket, or a claim that all pods can mount.
store:
  # s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX
  url: ""
  endpoint: ""
  region: ""
  # With AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, also for Google; or AZURE_STORAGE_ACCOUNT and AZURE_STORAGE_KEY.
  existingSecret: ""
  # In place of that Secret: sts, container, gcp_instance_metadata or azure_aks_oidc_federation with serviceAccountName;
  # aws_instance_metadata, azure_vm_instance_metadata, or environment.
  credentialsSource: ""
  # In place of all the above. It is mounted at /mnt/store.
  existingClaim: ""

backup:
  enabled: false
  retention: 7d

# For a new release: starts no node, and fills the volume of pod 0 from the backup in the store.
restore:
  enabled: false
  # Of `katomic restore`, such as --cluster=ID or --to-time=-10m.
  flags: []

# Objects for the Prometheus Operator.
monitoring:
  podMonitor: false
  # The rules cover all clusters that a Prometheus scrapes, so one release needs them.
  alerts: false
  interval: 15s
  # The labels by which your Prometheus selects both.
  labels: {}

# Only the nodes reach each other's peer port. The lists are a NetworkPolicy's `from`, but an empty one admits nobody.
networkPolicy:
  enabled: false
  # Who reaches Kafka, the registry and the proxy. By default the pods of this namespace.
  clients:
    - podSelector: {}
  # Who reaches the admin port, which has the metrics.
  admin: []
  # Who reaches the port of `external`, such as [{ipBlock: {cidr: 192.0.2.0/24}}]. Unlike above, an empty list admits
  # everyone, so that needs logins or client certificates, and no external.loadBalancerSourceRanges.
  external: []

resources:
  requests: {cpu: "1", memory: 1Gi}
  limits: {memory: 2Gi}
# How long an update waits after a pod is ready. This needs Kubernetes 1.34 or later: older versions wait only until
# the pod is ready, which means that its node is in sync.
minReadySeconds: 30
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 101
  runAsGroup: 101
  fsGroup: 101
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
# By default the pods prefer different machines.
affinity: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
serviceAccountName: ""
podLabels: {}
podAnnotations: {}
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
