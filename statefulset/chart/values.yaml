# The number of nodes. Three survive the loss of one, five the loss of two. New nodes join automatically, and a hook removes nodes from
# the cluster before their pods are deleted. Changing the number restarts no pod. 0 pauses the cluster and keeps its members and volumes;
# resume with the previous number.
replicas: 3

# A new node joins the cluster automatically. false: it waits for `corndogs cluster add-node`.
autoJoin: true
# A node that lost its volume rejoins automatically if all other voters are healthy. false: it waits for `corndogs cluster replace-node`.
autoReplace: true
# Scales Raft's timeouts: 300ms to 10s. A higher value tolerates slow machines, but delays failover. Empty: the server's default.
electionTimeout: ""

# A pod's node id is its ordinal + 1, unless it is set here: {"2": 4} gives the pod with the ordinal 2 the node id 4. Never remove
# these entries. A pod that lost its volume can keep its id, or get a new one here.
nodeIds: {}

image:
  repository: corndogs
  # Empty: the chart's appVersion. Upgrade the chart and the image together.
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
  # For cluster administration and backups, which require the operator token.
  admin: 5070

# Authentication and authorization: see docs/operations/authentication.md. The first install creates the secret RELEASE-corndogs-access,
# with the cluster secret that authenticates nodes, an operator token and a worker token. Upgrades, rollbacks and uninstalls leave it
# unchanged, and the nodes reload it when you edit it. A hook creates it, so do not install with --no-hooks.
access:
  # An existing secret with the same keys and access.toml, which `corndogs access init DIR` generates. Required if the chart is only
  # rendered (for example by Argo CD), because each rendering would generate new credentials.
  existingSecret: ""
  # Additional callers and issuers, in access file syntax. With existingSecret, add them to its access.toml instead.
  rules: ""
  # Accepts the cluster's service account tokens with the audience `corndogs`, whose keys the nodes download from the API server. Set it to
  # the `issuer` in `kubectl get --raw /.well-known/openid-configuration`, and match the accounts with `claims` in `rules`.
  # With existingSecret, this only mounts the token and CA at /kubernetes. See docs/operations/authentication.md.
  kubernetesIssuer: ""

# Queues, limits and schedules, which a hook applies after each install, upgrade and rollback: a map such as
# {queue: {mail: {rate-limit: 100/min}}}, or the text of a settings file. See "Queues, limits and schedules" in statefulset/README.md.
settings:
applySettings:
  # Also removes the queue settings, limits and schedules that `settings` omits, including those created with commands or the dashboard.
  prune: false
  # Permits a retention that deletes tasks or payloads immediately; otherwise the hook fails. Set it for one upgrade. Rollbacks ignore it.
  confirmDeletion: false
  # Additional client options, as for test.extraArgs.
  extraArgs: []

# Messages about incidents: see docs/operations/notifications.md.
notifications:
  # An existing secret whose key `url` is the webhook's URL.
  secretName: ""
  # slack, teams, google-chat, discord or ntfy. Empty means slack, which also suits your own endpoint.
  format: ""
  # Whether messages are signed with that secret's key `signing-key`.
  signed: false
  # The address at which people reach the dashboard, for the links in messages.
  dashboardUrl: ""

# Additional options of `corndogs run`, by name: {snapshot-every: 200000, as-original: true}.
# `cluster-name`, which notifications and the dashboard show, defaults to NAMESPACE/RELEASE.
options:
  log-format: json
# Additional environment variables and arguments, as in a container spec. They override everything the chart sets. A `--config` file
# overrides the chart's defaults, but not settings derived from other values here, such as the members.
extraEnv: []
extraArgs: []
# Additional volumes, mounts for the server container, sidecar containers and init containers, as in a pod spec.
extraVolumes: []
extraVolumeMounts: []
extraContainers: []
extraInitContainers: []

# The service for clients. A gRPC client keeps one connection to one pod; any pod serves any call.
service:
  type: ClusterIP
  # None: a headless service, for clients that balance between the pods themselves. To change it after the install, delete the service first.
  clusterIP: ""
  # May differ from ports.client.
  port: 5080
  # Ports of sidecars, as in a service spec: [{name: sign-in, port: 4180}]. The network policy opens them to `networkPolicy.clients`.
  extraPorts: []
  annotations: {}
  # For type LoadBalancer.
  loadBalancerClass: ""
  loadBalancerSourceRanges: []

tls:
  # The source of the certificate presented to clients: chart (a generated CA, valid for ten years), cert-manager, or existing (you create
  # the secret, which is required if the chart is only rendered; see "Argo CD" in README.md). Empty: client TLS is disabled.
  # Clients find the CA as ca.crt in the secret RELEASE-corndogs-tls.
  certificates: ""
  # Additional host names that clients connect to, such as that of a load balancer.
  names: []
  # For cert-manager: {name: NAME, kind: ClusterIssuer}. Empty: a dedicated CA for this release.
  issuerRef: {}
  client:
    # Instead of `certificates`, an existing secret with tls.crt and tls.key (type kubernetes.io/tls).
    secretName: ""
    # Clients must present a certificate signed by ca.crt of the same secret (mutual TLS).
    verifyClients: false
  peer:
    # Nodes authenticate each other with the cluster secret of `access`. With a secret containing tls.crt, tls.key and ca.crt, they use certificates
    # instead, which must be valid for *.HEADLESS.NAMESPACE.svc.DOMAIN, where HEADLESS is the service whose name ends in -peers.
    secretName: ""

# To change size, storageClassName, accessModes or annotations after the install, follow "Resize the volumes" in README.md.
persistence:
  size: 10Gi
  # Empty: the cluster's default. The volumes must keep synced data: local or block volumes, not NFS.
  storageClassName: ""
  accessModes:
    - ReadWriteOnce
  annotations: {}
  # What happens to the volumes when the StatefulSet is deleted, or scaled down: Retain or Delete. `replicas: 0` always retains them.
  whenDeleted: Retain
  whenScaled: Retain

# Memory holds caches and the changes since the last checkpoint. The limit is enough for a million waiting tasks; see
# docs/design/performance.md.
# A node reads its limit, and rejects new keys, states, queues and runs before they exceed it; see docs/rules/resources.md.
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

# /livez fails only if the process or its disk hangs. Startup can be slow if a corrupt checkpoint must be rebuilt from the
# snapshot and the log. Killing the pod would only restart the rebuild, so the probe allows 20 minutes.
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
# /readyz returns 200 when the node serves reads and writes, which requires a quorum. Pods therefore start in parallel, and find each
# other before they are ready.
readinessProbe:
  httpGet:
    path: /readyz
    port: http
  periodSeconds: 2
  timeoutSeconds: 3
  failureThreshold: 2

# How long a stopping pod keeps serving while it is removed from the service; 0 disables the delay. SIGTERM then starts a graceful
# shutdown: a leader transfers leadership, and in-flight calls finish.
preStopSleepSeconds: 5
terminationGracePeriodSeconds: 60
# An update continues with the next pod when the previous one has been ready for this many seconds.
minReadySeconds: 10
updateStrategy:
  # Only pods with at least this ordinal are updated: 2 updates only the third pod, as a canary.
  partition: 0

# Limits voluntary disruptions to one node at a time.
podDisruptionBudget:
  enabled: true
  maxUnavailable: 1

# Nodes on the same machine fail together: DoNotSchedule forbids this, ScheduleAnyway avoids it if possible, empty allows it.
# DoNotSchedule needs as many machines as there are nodes, or three zones: unschedulable pods stay Pending.
topologySpread:
  hostname: DoNotSchedule
  zone: ScheduleAnyway
  # Whether pods wait for that many machines even if fewer exist. auto: true, unless the running cluster was installed without it. Only
  # Helm itself can detect that, so set true or false if the chart is only rendered.
  minDomains: auto

# Annotations of the StatefulSet, for example for a controller that restarts pods when a secret changes.
annotations: {}
podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
affinity: {}
# An existing PriorityClass. README.md shows how to create one.
priorityClassName: ""
serviceAccountName: ""

# Requires the Prometheus operator. Nodes that are not ready are also scraped.
serviceMonitor:
  enabled: false
  interval: 30s
  scrapeTimeout: 10s
  labels: {}

# Recording and alerting rules: see docs/operations/alerts.md. Requires the Prometheus operator; without it, use
# statefulset/prometheus-rules.yaml.
prometheusRule:
  enabled: false
  # The labels that your Prometheus selects rules by, such as {release: prometheus}.
  labels: {}
  thresholds:
    # CorndogsOldBacklog: fires if a queue's tasks have waited longer than this.
    waitingSeconds: 1800
    # CorndogsDeadTasksGrow: fires if more than this many tasks of a queue become dead within five minutes.
    deadTasks: 0
    # CorndogsScheduleFails: fires if this many tasks of a schedule have become dead or expired since its last success.
    scheduleFailures: 1
    # CorndogsScheduleFails: also fires if this many attempts have failed since then.
    scheduleFailedAttempts: 5
    # CorndogsSlowSyncs: fires if the p99 log fsync latency exceeds this.
    syncSeconds: 0.1
    # CorndogsDiskFillsUp: fires if a disk will be full within this time, at the last hour's growth rate.
    diskFullSeconds: 14400
    # CorndogsCertificateEnds: fires if a certificate expires within this time.
    certificateSeconds: 1209600
    # CorndogsBackupIsOld: fires if the last backup is older than this. If there is none, it fires only if `backup` is enabled.
    backupSeconds: 108000
    # CorndogsRelayLags: fires if an outbox row has waited longer than this.
    relayLagSeconds: 300

# A dashboard for Grafana's sidecar, which finds it by the label. files/dashboard.json can also be imported manually.
grafanaDashboard:
  enabled: false
  labels:
    grafana_dashboard: "1"
  # Such as {grafana_folder: Corndogs}.
  annotations: {}

# Lets only the nodes reach the peer port, and only `operators` the admin port; `kubectl exec` always can. An empty list of clients or
# scrapers allows all sources. List peers as in a NetworkPolicy: [{namespaceSelector: {matchLabels: {team: mail}}}]
networkPolicy:
  enabled: true
  clients: []
  scrapers: []
  operators: []

# Workers that post tasks to HTTP endpoints, by name: {mail: {url: "http://web.shop.svc/tasks"}}. See "HTTP push workers" in
# statefulset/README.md.
pushWorkers: {}

# Scheduled backups with a CronJob: see "Back up" in statefulset/README.md. Disabled unless `to` or `volumeClaim` is set. The job's pod
# inherits the scheduling constraints, accounts, labels, environment variables and volumes of the nodes' pods.
backup:
  # s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX; each release needs its own.
  to: ""
  # Instead of a bucket: an existing PersistentVolumeClaim for the backups.
  volumeClaim: ""
  schedule: "0 */6 * * *"
  # The number of backups to keep.
  keep: 14
  # A secret with environment variables: AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and others listed by `corndogs backup --help`.
  secretName: ""
  # Additional environment variables, as in a container spec: [{name: AWS_REGION, value: eu-central-1}]
  env: []
  # Instead of a secret: a service account with workload identity. On Azure, the pods also need the label
  # {azure.workload.identity/use: "true"}.
  serviceAccountName: ""
  podLabels: {}
  podAnnotations: {}
  # Volumes for the job only, as in a pod spec: for example a CA certificate or a Google Cloud key.
  extraVolumes: []
  extraVolumeMounts: []
  # Pod spec fields that override those of the nodes' pods: {affinity: {}, priorityClassName: low}
  pod: {}
  # Additional options of `corndogs backup`.
  extraArgs: []
  resources:
    requests:
      cpu: 100m
      memory: 128Mi
    limits:
      memory: 256Mi

# Replaces the cluster's data with a backup: see "Restore" in statefulset/README.md. A hook verifies the backup, then Helm stops all
# nodes. They move their data aside, and delete nothing. If the chart is only rendered, sync `replicas: 0` first.
restore:
  # The URL of one backup, such as s3://BUCKET/PREFIX/NAME, or the name of a file on volumeClaim. Remove it after the restore: while it
  # is set, the nodes have the credentials or the volume below.
  from: ""
  # Each combination of `from` and `attempt` is restored once. Raise it to restore the same backup again.
  attempt: 1
  # All nodes mount this claim, so with several machines it must be ReadOnlyMany or ReadWriteMany. Empty: backup.volumeClaim.
  volumeClaim: ""
  # Access to the bucket. Each value that is empty defaults to the one of the same name under `backup`.
  secretName: ""
  env: []
  serviceAccountName: ""
  podLabels: {}
  extraVolumes: []
  extraVolumeMounts: []
  # The time limit and resources of the verification, which copies the backup to an emptyDir. Helm's --timeout must also be long enough.
  timeoutSeconds: 3600
  resources:
    requests:
      cpu: 100m
      memory: 128Mi
    limits:
      memory: 2Gi

# Jobs that validate the configuration before an upgrade, verify the backup of a restore, and remove nodes before an upgrade or rollback
# deletes their pods. Their pods inherit the nodes' options, environment variables, labels and scheduling constraints, except pod
# affinity and anti-affinity. Of `extraVolumes`, they get only secrets, ConfigMaps and other volumes that need no storage driver.
hooks:
  # false: run `corndogs cluster remove-node` before you lower `replicas`. Required for `helm template | kubectl apply`, which would
  # run all jobs together.
  enabled: true
  # How long a job waits for nodes that do not respond.
  waitSeconds: 60
  # The time limit of a job, in addition to that wait. It includes scheduling the pod and pulling the image.
  timeoutSeconds: 210
  # How long a failed job and its log are kept.
  ttlSecondsAfterFinished: 86400
  # An injected sidecar that never exits would keep a job from finishing. If your service mesh requires one, and injects it as a native
  # sidecar, override these. The nodes' podAnnotations are not inherited.
  podLabels:
    sidecar.istio.io/inject: "false"
  podAnnotations:
    linkerd.io/inject: disabled
  # Pod spec fields that override those of the nodes' pods: {serviceAccountName: default, priorityClassName: ""}
  pod: {}
  # Volumes for the jobs, as in a pod spec. One with the name of an entry of `extraVolumes` replaces it, and gets its mounts.
  extraVolumes: []
  extraVolumeMounts: []
  resources:
    requests:
      cpu: 50m
      memory: 64Mi
    limits:
      memory: 256Mi

# `helm test` submits, claims and completes a task through the client service, with the worker token. Its pod uses the labels,
# annotations, `pod`, time limit and resources of `hooks`.
test:
  enabled: true
  queue: helm-test
  # Additional client options. With tls.client.secretName, name a host in the certificate: [--tls-server-name, tasks.example.org].
  # If that secret has no ca.crt, add [--tls-ca, /etc/ssl/certs/ca-certificates.crt].
  extraArgs: []
