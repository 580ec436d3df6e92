# See docs/kubernetes.md.

# The names of all objects begin with this. By default it is the release's name, or RELEASE-pgaa if this chart is a dependency.
fullnameOverride: ""

# Your build of packaging/oci/Containerfile.
image: ""
imagePullSecrets: []

replicas: 3
# Each node needs a service. Up to this number they exist in advance, so that scaling restarts nothing.
maxReplicas: 5

# "any": every node takes writes. "home": one writer, whose commits wait for a second copy.
mode: any

# These three can't change later.
name: shop
database: shop
user: shop

# The user's password, and the join token. Each is generated if it is empty. An upgrade with another password changes the role's.
password: ""
token: ""
# With false, you provide the secrets RELEASE-token (key: token) and RELEASE-app (key: password).
createSecrets: true

# The networks from which applications may connect, with TLS. Behind the proxy they have a pod's address, so include the pods' network.
# The proxy and a service of the type LoadBalancer admit only these too. If a service hides its clients behind the machines' addresses, include those.
clients: [10.0.0.0/8, 172.16.0.0/12, 192.168.0.0/16, 100.64.0.0/10, "fc00::/7"]

# The agent's sections [backup] and [restore].
backup: {}
restore: {}
# A secret whose keys become files in /etc/pgaa, such as backup-key.
backupSecret: ""
# A volume that all pods share at /backup, for a posix repository: {persistentVolumeClaim: {claimName: backups}}
backupVolume: {}

# Any other setting, by section: {parameters: {work_mem: 16MB}, durability: {copies: 3}}
settings: {}

# For a mesh across clusters: the address of each node, by site, and this cluster's site. They replace `replicas`.
sites: {}
site: ""
# The one of those sites that has a witness instead of servers.
witnessSite: ""
# How a node's service gets that address: LoadBalancer, or externalIP, which is the default until Kubernetes 1.36 deprecates it.
addressType: ""

storage: 20Gi
storageClass: ""
# A new server is sized for the memory limit.
resources:
  requests: {cpu: 500m, memory: 1Gi}
  limits: {memory: 3Gi}
# With false, several nodes can share a machine, and fail together.
onePerMachine: true
# For the nodes' pods. `affinity` replaces onePerMachine. To use several zones, give a constraint on topology.kubernetes.io/zone.
affinity: {}
topologySpreadConstraints: []

# For the pods of nodes and proxies. A user ID other than 999 must be in the image's /etc/passwd.
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}
podLabels: {}
podSecurityContext: {}

# The service that applications connect to.
service:
  type: ClusterIP
  annotations: {}

proxyReplicas: 2
clusterDomain: cluster.local
