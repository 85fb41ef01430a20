image:
  # Required. The repository to which you have pushed the image of `make artifacts`.
  repository: ""
  # Default: the version of the chart.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The number of nodes. Change it with `helm upgrade`, which drains the nodes that it removes.
replicas: 3

# Lets pods with empty volumes create a cluster. Set it to false once the pods are ready, unless you use
# --storage=memory. Otherwise, pods that have lost their volumes can create an empty cluster and serve clients.
createCluster: true

# The numbers of the databases whose keys are spread over the nodes, such as [0].
shardedDatabases: []

# Opens port 7000 for Redis Cluster clients, which must be able to reach the IP addresses of the pods.
redisCluster: false

# Lets a scale-down reduce the number of voters, after which the cluster tolerates fewer failures.
allowFewerVoters: false

# A scale-down fails after this time. Keep it 60 seconds below the --timeout of Helm, whose default is 5 minutes.
drainTimeoutSeconds: 240

# The name of an existing Secret with the entries `password` and `cluster.key`. Default: the name of the release.
# Editing the Secret does not change the password of running nodes. To change the password:
# 1. Run: kubectl exec -i RELEASE-1 -- datacake config set requirepass --password-file /dev/stdin <NEW
# 2. Update the Secret and the clients. Kubernetes needs up to 2 minutes to update /etc/datacake/password in the pods.
# 3. Then run: kubectl exec RELEASE-1 -- datacake config unset previous-requirepass
secretName: ""

# Enables HTTPS with the entries `tls.crt`, `tls.key` and `ca.crt` of this existing Secret. The certificate must name
# *.RELEASE-nodes.NAMESPACE.svc, and the names that your clients use. For TLS on the Redis port, also add
# --redis-cert=/etc/datacake-https/tls.crt and --redis-key=/etc/datacake-https/tls.key to `extraArgs`.
# The nodes do not notice a renewed certificate, so run `kubectl rollout restart statefulset/RELEASE` after a renewal.
httpsSecretName: ""

# An installation starts from this backup, which is an archive in S3 or a path in `extraVolumeMounts`.
# If the backup predates a password change, only one pod may become ready, and the installation fails. In that pod, run
# `datacake config set requirepass --password-file /etc/datacake/password`. Continue once all pods are ready.
restoreFrom: ""

# The user ID and the group ID of the pods. The volumes belong to that group.
userId: 7001

# With `required`, each pod needs its own machine. With `preferred`, pods share a machine if there are too few.
spread: required

# Kubernetes rejects changes of these values. To enlarge the volumes, edit their claims.
storage:
  size: 10Gi
  # Default: the default storage class of the Kubernetes cluster.
  className: ""

resources:
  requests: {cpu: 250m, memory: 512Mi}

# A pod that is stopping continues to serve for this time, while the Service stops routing to it.
shutdownDelaySeconds: 5

# Further flags of `datacake redis`, such as --maxmemory=4gb or --backup-to=s3://BUCKET/PREFIX.
extraArgs: []

# Every upgrade first runs a job, whose pod must reach DNS and port 8001 of the nodes, and must exit. These values can
# match a NetworkPolicy, or turn off the sidecar of a service mesh.
jobPodAnnotations: {}
jobPodLabels: {}

# The following values go into the pod unchanged.
envFrom: []
extraVolumes: []
extraVolumeMounts: []
podAnnotations: {}
podLabels: {}
priorityClassName: ""
nodeSelector: {}
tolerations: []
