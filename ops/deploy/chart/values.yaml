image:
  # Required. No image is published: build and push one as docs/containers.md describes.
  repository: ""
  # Empty = the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Number of pods. Change it with `helm upgrade`, which first moves the data off the pods that go.
nodes: 3

# Whether `helm install` creates the cluster. Set it to false with tools that only render the chart, such as Argo CD:
# there, every sync counts as an install. Then run `weir init` once.
init: true

# The memory request and limit of each pod, in Mi or Gi. `maxmemory` is 40% of it, unless `settings` has one.
memory: 2Gi
# The CPU request. There is no limit, because a throttled leader delays all of its clients.
cpu: 500m

persistence:
  # At least twice the stream entries and five times the other data.
  # Kubernetes does not let an upgrade change these two.
  size: 10Gi
  # Empty = the default class.
  storageClass: ""

auth:
  # A Secret with the key `password`, and optionally `cluster-secret`. Empty = generate one, and keep it.
  existingSecret: ""

tls:
  # Require TLS on the client, plain and peer ports. A running cluster cannot switch.
  enabled: false
  # A Secret with `ca.crt`, `tls.crt` and `tls.key`, as cert-manager writes it. Empty = generate one, and keep it.
  existingSecret: ""

# Other Weir settings, such as {shards: 1, log-json: true}. `weir config` lists them.
settings: {}
# More environment variables for the nodes, such as S3 credentials from a Secret.
extraEnv: []

# The Service for the plain port.
service:
  type: ClusterIP
  port: 6379
  annotations: {}

# DoNotSchedule leaves a pod pending if it cannot be spread. ScheduleAnyway places it.
spread:
  # Also suits clusters without zones.
  zones: ScheduleAnyway
  # Two pods on one machine fail together. Relax this only for a trial.
  machines: DoNotSchedule

# How long an upgrade waits for a healthy cluster, and for each node's removal.
hookTimeout: 30m
clusterDomain: cluster.local
podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
# Empty = the namespace's default. Weir does not use the Kubernetes API.
serviceAccountName: ""

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
