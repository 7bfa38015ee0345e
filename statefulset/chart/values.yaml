# The number of nodes. Three survive the loss of one, five the loss of two. Additional nodes wait for
# `corndogs cluster add-node`; before you lower the number, remove nodes with `corndogs cluster remove-node`.
replicas: 3

# A pod's node id is its ordinal + 1, unless it is set here: {"2": 4} gives the pod with the ordinal 2 the node id 4. Keep such
# entries for ever. A pod that lost its volume can keep its id (`corndogs cluster replace-node ID`), or get a new one here.
nodeIds: {}

image:
  repository: corndogs
  # Empty: the chart's appVersion.
  tag: ""
  # sha256:…; used instead of the tag.
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Resources are named RELEASE-corndogs, or only RELEASE if that contains "corndogs" already.
nameOverride: ""
fullnameOverride: ""

# The Kubernetes cluster's DNS domain. Nodes find each other by their pods' names in it, not by IP address.
clusterDomain: cluster.local

# The address that the server listens on; [::] on an IPv6 or dual-stack cluster.
bindAddress: 0.0.0.0
ports:
  client: 5080
  peer: 5090
  http: 8080
  # Where the cluster is changed and backed up, with the operator's token.
  admin: 5070

# Who may do what: see docs/access.md. The first install makes the secret RELEASE-corndogs-access, and upgrades keep it: the secret by
# which nodes know each other, a token for the operator, one for workers, and the file that says what each may do.
access:
  # A secret of your own, with the same keys: `corndogs access init DIR` makes them. You need it where the chart is only
  # rendered, as by Argo CD, since each rendering would make new ones.
  existingSecret: ""
  # More callers and issuers, as in an access file. With existingSecret, they belong into its access.toml.
  rules: ""

# Further options of `corndogs run`, by name: {snapshot-every: 200000, as-original: true}.
options:
  log-format: json
# Further environment variables and arguments, as in a container. They come before all that the chart sets; a file that `--config` names
# comes before what the chart sets by itself, but not before what follows from other values here, such as the members.
extraEnv: []
extraArgs: []
# Further parts of the pods, as in a pod: volumes, their mounts in the server's container, containers beside it, and before it.
extraVolumes: []
extraVolumeMounts: []
extraContainers: []
extraInitContainers: []

# The service for clients. A gRPC client keeps one connection to one pod; any pod serves any call.
service:
  type: ClusterIP
  # None: a headless service, for clients that balance between the pods themselves.
  clusterIP: ""
  # May differ from ports.client.
  port: 5080
  annotations: {}
  # For type LoadBalancer.
  loadBalancerClass: ""
  loadBalancerSourceRanges: []

tls:
  # Who makes the certificate that clients see: chart (a CA of its own, for ten years), cert-manager, or existing: you have made the secret,
  # as you must where the chart is only rendered (see "Argo CD" in README.md). Empty: clients use no TLS.
  # Clients find the CA as ca.crt in the secret RELEASE-corndogs-tls.
  certificates: ""
  # Further names by which clients connect, such as that of a load balancer.
  names: []
  # For cert-manager: {name: NAME, kind: ClusterIssuer}. Empty: a CA of its own for this release.
  issuerRef: {}
  client:
    # Instead of `certificates`, a secret of your own with tls.crt and tls.key (type kubernetes.io/tls).
    secretName: ""
    # Clients must present a certificate that ca.crt of the same secret has signed.
    verifyClients: false
  peer:
    # Nodes know each other by the secret of `access`. A secret with tls.crt, tls.key and ca.crt lets them use certificates
    # instead, which must be valid for *.HEADLESS.NAMESPACE.svc.DOMAIN, where HEADLESS is the service whose name ends in -peers.
    secretName: ""

persistence:
  size: 10Gi
  # Empty: the cluster's default. The volumes must keep synced data: local or block volumes, not NFS.
  storageClassName: ""
  accessModes:
    - ReadWriteOnce
  annotations: {}
  # What happens to the volumes when the StatefulSet is deleted, or scaled down: Retain or Delete.
  whenDeleted: Retain
  whenScaled: Retain

# Memory holds caches and the changes since the last checkpoint. The limit is enough for a million waiting tasks; see
# docs/performance.md.
# There is no CPU limit: a throttled node looks like one with a slow disk.
resources:
  requests:
    cpu: 500m
    memory: 512Mi
  limits:
    memory: 2Gi

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop:
      - ALL

# /livez answers as long as the process runs. A start may take long if a damaged checkpoint has to be rebuilt from the
# snapshot and the log. Killing the pod would only begin that again, so the probe allows 20 minutes.
startupProbe:
  httpGet:
    path: /livez
    port: http
  periodSeconds: 5
  timeoutSeconds: 3
  failureThreshold: 240
# A node without a quorum counts as alive: a restart would not help it.
livenessProbe:
  httpGet:
    path: /livez
    port: http
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 6
# /readyz answers 200 when the node serves reads and writes, which needs a quorum. So pods start in parallel, and find each
# other before they are ready.
readinessProbe:
  httpGet:
    path: /readyz
    port: http
  periodSeconds: 2
  timeoutSeconds: 3
  failureThreshold: 2

# How long a stopping pod still serves while it is removed from the service; 0 for no sleep. Then comes SIGTERM: a leader
# hands over, and calls in flight are finished.
preStopSleepSeconds: 5
terminationGracePeriodSeconds: 60
# An update continues with the next pod when the previous one has been ready for so many seconds.
minReadySeconds: 10
updateStrategy:
  # Only pods from this ordinal on are updated: 2 updates the third pod alone, so that you can watch it first.
  partition: 0

# At most one node is down on purpose.
podDisruptionBudget:
  enabled: true
  maxUnavailable: 1

# Nodes on the same machine fail together: DoNotSchedule forbids this, ScheduleAnyway avoids it if possible, empty allows it.
# DoNotSchedule needs as many machines as there are nodes, or three zones: pods without a place stay Pending.
topologySpread:
  hostname: DoNotSchedule
  zone: ScheduleAnyway
  # Whether pods wait for so many machines, even if fewer are known. auto: unless the running cluster was installed without this, which
  # only Helm itself can see: set true or false where the chart is only rendered.
  minDomains: auto

# Of the StatefulSet, as for a controller that restarts pods when a secret changes.
annotations: {}
podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
affinity: {}
# An existing one. README.md shows how to make it.
priorityClassName: ""
serviceAccountName: ""

# Needs the Prometheus operator. Nodes that aren't ready are scraped, too.
serviceMonitor:
  enabled: false
  interval: 30s
  scrapeTimeout: 10s
  labels: {}

# Recording and alert rules, which docs/alerts.md explains. Needs the Prometheus operator; for a Prometheus without it, there is
# statefulset/prometheus-rules.yaml.
prometheusRule:
  enabled: false
  # Those by which your Prometheus finds its rules, such as {release: prometheus}.
  labels: {}
  thresholds:
    # CorndogsOldBacklog: a queue's tasks have waited for longer.
    waitingSeconds: 1800
    # CorndogsDeadTasksGrow: more tasks of a queue died within five minutes.
    deadTasks: 0
    # CorndogsSlowSyncs: 1 % of the log's syncs take longer.
    syncSeconds: 0.1
    # CorndogsDiskFillsUp: if a disk fills up as in the last hour, it will be full earlier.
    diskFullSeconds: 14400
    # CorndogsCertificateEnds: a certificate ends earlier.
    certificateSeconds: 1209600
    # CorndogsBackupIsOld: the last backup is older. Without any, it fires only if `backup` is switched on.
    backupSeconds: 108000
    # CorndogsRelayLags: a row of the outbox has waited for longer.
    relayLagSeconds: 300

# A dashboard for Grafana's sidecar, which finds it by the label. files/dashboard.json can also be imported by hand.
grafanaDashboard:
  enabled: false
  labels:
    grafana_dashboard: "1"
  # Such as {grafana_folder: Corndogs}.
  annotations: {}

# Lets only the nodes reach the peer port, and only `operators` the admin port; `kubectl exec` always can. An empty list of clients or
# scrapers allows everybody. List peers as in a NetworkPolicy: [{namespaceSelector: {matchLabels: {team: mail}}}]
networkPolicy:
  enabled: true
  clients: []
  scrapers: []
  operators: []

# Backups, by a CronJob: see "Back up" in statefulset/README.md. There are none unless `to` or `volumeClaim` is set. The job's pod has
# what the nodes' pods have: where it may run, accounts, labels, variables, volumes.
backup:
  # s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX; each release needs its own.
  to: ""
  # Instead of a bucket: a PersistentVolumeClaim of yours for the backups.
  volumeClaim: ""
  schedule: "0 */6 * * *"
  # How many backups are kept.
  keep: 14
  # A secret whose keys are variables: AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and others, as `corndogs backup --help` names them.
  secretName: ""
  # Further variables, as in a container: [{name: AWS_REGION, value: eu-central-1}]
  env: []
  # Instead of a secret: an account that the provider knows. On Azure, the pods also need the label
  # {azure.workload.identity/use: "true"}.
  serviceAccountName: ""
  podLabels: {}
  podAnnotations: {}
  # Files for the job alone, as in a pod: a CA, a key of Google's.
  extraVolumes: []
  extraVolumeMounts: []
  # What differs from the nodes' pods, as in a pod: {affinity: {}, priorityClassName: low}
  pod: {}
  # Further options of `corndogs backup`.
  extraArgs: []
  resources:
    requests:
      cpu: 100m
      memory: 128Mi
    limits:
      memory: 256Mi
