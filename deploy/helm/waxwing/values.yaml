# docs/operations/kubernetes.md explains these values.

# 3, 5 or 7. Change it with `helm upgrade`, which also changes the members, and not with `kubectl scale`.
replicas: 3

# Of all identities, such as spiffe://cluster.local/client/admin. It cannot be changed later.
trustDomain: cluster.local

# The DNS domain of Kubernetes.
clusterDomain: cluster.local

# Default: the name of the release, followed by -waxwing (or the alias of a dependency) unless it contains that.
fullnameOverride: ""

image:
  # `make release` gives the image this name. Unless this version is published there, name your own copy.
  repository: ghcr.io/waxwing-mq/waxwing
  tag: "" # default: the chart's appVersion
  pullPolicy: IfNotPresent
  pullSecrets: [] # names

certificates:
  # waxwing       Waxwing's own CA. A job creates it, unless the Secret NAME-issuer exists.
  # cert-manager  a Certificate for each node and client, from issuerRef
  # spire         the SPIFFE CSI driver, with entries from spire-controller-manager
  # secrets       your own Secrets NAME-0-tls, NAME-1-tls, ... and NAME-client-admin, with tls.crt, tls.key and ca.crt
  source: waxwing
  # With waxwing and cert-manager, each gets the Secret NAME-client-CLIENT, which is renewed. So does admin.
  clients: []
  # With waxwing: pods in these namespaces get certificates for their service account's token, without any Secret.
  # The namespaces must exist. Their pods also need bindings in policy (docs/operations/oidc.md).
  namespaces: []
  # The CA that the job creates permits only the hosts of this release and these, such as "*.mq.example.org". List the
  # domain of external.host here at the first install if you may set that later.
  hosts: []
  issuerRef: {} # such as {kind: ClusterIssuer, name: company-ca}; it must fill in ca.crt
  spireClassName: ""
  spireSocket: spire-agent.sock

# A policy (docs/guides/policy.md). The chart adds the bindings of admin and prometheus. If it is set, each upgrade applies it.
# Leave it empty if you use `waxwing policy apply` or `waxwing apply`.
policy: {}

# More settings of waxwing.yaml, such as {limits: {topics: 1000}}. `waxwing config init` lists them.
config: {}

# Encryption of the volumes. Set one of these.
encryption:
  secret: "" # an existing Secret whose entry `keys` has one key per line; the nodes notice changes
  keyCommand: [] # prints the same; it needs an image of your own that has the program

# The continuous archive (docs/operations/backup.md). The tier/ directory below its URL holds the only copy of the old
# records of tiered topics. Do not change the URL without copying that.
archive:
  url: "" # such as s3://bucket/prefix?region=eu-west-1
  recipients: [] # public keys of age
  keep: "" # such as 30d; default: that of the broker
  secret: "" # an existing Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY; or use serviceAccount.annotations
  ca: "" # the CA of a private store, as PEM

# Restores from an archive instead of running brokers. Set it for one install only, as docs/operations/kubernetes.md shows.
restore:
  secret: "" # an existing Secret with archive.key, the private key, and ca.crt, the roots of the archived cluster
  url: "" # default: archive.url; the nodes read tiered records from archive.url in any case
  args: [] # more flags of `waxwing archive restore`, such as --at=2026-11-24T10:00:00Z

serviceAccount: # of the nodes
  annotations: {} # such as {eks.amazonaws.com/role-arn: "arn:aws:iam::123456789012:role/waxwing"}

kafka:
  enabled: false

# A Service for each node, for clients outside Kubernetes.
external:
  enabled: false
  type: LoadBalancer # or NodePort
  host: "" # the DNS name of each node, in which {pod} is the pod's name: "{pod}.mq.example.org"
  annotations: {} # {pod} is replaced here, too
  nodePorts: {client: 30420, https: 30430, kafka: 30440} # of the first node; the others follow

storage: # Kubernetes cannot change these in a StatefulSet; to get more space, edit the claims
  size: 20Gi
  className: "" # default: that of the cluster

resources: # a node fits itself to its memory limit
  requests: {cpu: 250m, memory: 1Gi}
  limits: {memory: 1Gi}

# ScheduleAnyway spreads the nodes over zones where it can. DoNotSchedule insists, and needs the label of the zone.
# A node takes node.zone from its pod's label topology.kubernetes.io/zone, unless config or extraEnv sets it.
zones: ScheduleAnyway
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""

commonLabels: {} # of all objects and pods
commonAnnotations: {}
podLabels: {} # of all pods, including those of jobs
podAnnotations: {}
service: {annotations: {}}

# More for the nodes, and for the jobs that open their volumes; in the form that a pod has.
extraEnv: []
extraEnvFrom: []
extraVolumes: []
extraVolumeMounts: []

# On OpenShift, set runAsUser, runAsGroup and fsGroup to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

networkPolicy:
  enabled: true
  from: [] # peers of a NetworkPolicy that may reach the ports for clients; default: everybody
  egress: [] # more rules of a NetworkPolicy, such as for an OIDC issuer
  defaultEgress: true # allows the ports of the bucket and the KMS at any address; turn it off for narrower rules

serviceMonitor: # for the Prometheus operator; it scrapes with the Secret NAME-client-prometheus
  enabled: false
  interval: 30s
  labels: {}

# A command for the volume of a stopped node. Use it only with `helm template`, as docs/operations/kubernetes.md shows.
repair: {pod: "", args: [], secret: ""} # the entries of the Secret are files in /secret
