# A mesh of three nodes in Kubernetes: kubectl apply --server-side -f pgaa.yaml
#
# Without --server-side kubectl can lose one of two ports that differ only in the protocol (Kubernetes issue 39188).
#
# Each pod is one node: PostgreSQL and the agent, side by side in two containers of one image
# (packaging/oci/Containerfile). docs/install.md lists the preparations, and how to add and remove nodes.
# Change the lines marked with "yours". This file was never used in a real cluster.

apiVersion: v1
kind: ConfigMap
metadata:
  name: pgaa
  labels: {app.kubernetes.io/name: pgaa}
data:
  agent.toml: |
    [cluster]
    name = "shop"                       # yours
    bootstrap_expect = 3                # stays 3 when you add pods later
    seeds = ["pgaa-node-0", "pgaa-node-1", "pgaa-node-2"]

    [postgres]
    database = "shop"                   # yours
    owner = "shop"                      # yours: the role of your application
    clients = ["10.42.0.0/16"]          # yours: the network of the pods; this is the default of k3s
    data_dir = "/var/lib/postgresql/data"
    # PostgreSQL ends, and the kubelet starts its container again: at once the first time, later after a pause that
    # becomes longer until the container has run for ten minutes.
    restart_command = ["sh", "-c", """
      pg_ctl stop --wait --timeout=120 --pgdata=/var/lib/postgresql/data &&
      until pg_isready --quiet; do sleep 0.2; done"""]

    [network]
    probes = "0.0.0.0:7434"             # the kubelet asks here

    [paths]
    state_dir = "/var/lib/postgresql/pgaa"
---
# The StatefulSet needs it for the names of its pods.
apiVersion: v1
kind: Service
metadata:
  name: pgaa-nodes
  labels: {app.kubernetes.io/name: pgaa}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: pgaa}
---
# Each node has an address that stays. A pod gets another one at each start, and members whose addresses have all
# changed at once don't find each other. A pod that you add needs such a service, too.
apiVersion: v1
kind: Service
metadata:
  name: pgaa-node-0
  labels: {app.kubernetes.io/name: pgaa}
spec:
  # No node is ready before it has found the others.
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: pgaa-0}
  ports:
    - {name: grpc, port: 7432, protocol: TCP}
    - {name: gossip, port: 7432, protocol: UDP}
    - {name: postgresql, port: 5432, protocol: TCP}
---
apiVersion: v1
kind: Service
metadata:
  name: pgaa-node-1
  labels: {app.kubernetes.io/name: pgaa}
spec:
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: pgaa-1}
  ports:
    - {name: grpc, port: 7432, protocol: TCP}
    - {name: gossip, port: 7432, protocol: UDP}
    - {name: postgresql, port: 5432, protocol: TCP}
---
apiVersion: v1
kind: Service
metadata:
  name: pgaa-node-2
  labels: {app.kubernetes.io/name: pgaa}
spec:
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: pgaa-2}
  ports:
    - {name: grpc, port: 7432, protocol: TCP}
    - {name: gossip, port: 7432, protocol: UDP}
    - {name: postgresql, port: 5432, protocol: TCP}
---
# Where applications connect: any node that takes writes.
apiVersion: v1
kind: Service
metadata:
  name: pgaa
  labels: {app.kubernetes.io/name: pgaa}
spec:
  selector: {app.kubernetes.io/name: pgaa}
  # A client stays on one node while that is ready, and so reads what it has written.
  sessionAffinity: ClientIP
  ports:
    - {name: postgresql, port: 5432, targetPort: postgresql}
---
# Draining machines takes one node at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: pgaa
  labels: {app.kubernetes.io/name: pgaa}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: pgaa}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: pgaa
  labels: {app.kubernetes.io/name: pgaa}
spec:
  serviceName: pgaa-nodes
  replicas: 3
  # The first node is ready only when the others are there. Updates still go one by one.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: pgaa}
  template:
    metadata:
      labels: {app.kubernetes.io/name: pgaa}
    spec:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: pgaa}
      automountServiceAccountToken: false
      # Kubernetes would set variables that begin with PGAA_, as the agent's settings do.
      enableServiceLinks: false
      # The agent stops PostgreSQL for a restart, so it has to see its process.
      shareProcessNamespace: true
      # PostgreSQL writes a checkpoint, and sends the other nodes what they lack.
      terminationGracePeriodSeconds: 180
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        runAsGroup: 999
        fsGroup: 999
        # Otherwise each start would open PostgreSQL's files to the group, and PostgreSQL refuses that.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}

      initContainers:
        # Creates the database cluster, or adapts its settings to the image. PostgreSQL doesn't run in a new
        # pod, but the number in a left postmaster.pid can be that of another process there.
        - name: provision
          image: &image ghcr.io/OWNER/pgaa-agent:0.4.0     # yours
          command: [sh, -c, "rm -f /var/lib/postgresql/data/postmaster.pid && exec pgaa-agent provision"]
          # A new server is sized for this container's limit, so it has the server's.
          resources: &server-resources                     # yours
            requests: {cpu: 500m, memory: 1Gi}
            limits: {memory: 2Gi}
          securityContext: &unprivileged
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts: &mounts
            - {name: data, mountPath: /var/lib/postgresql}
            - {name: socket, mountPath: /var/run/postgresql}
            - {name: configuration, mountPath: /etc/pgaa, readOnly: true}

      containers:
        # It has no probes: the agent's answer covers it, and a server that recovers must not be killed.
        - name: postgresql
          image: *image
          command: [postgres, -D, /var/lib/postgresql/data]
          ports:
            - {name: postgresql, containerPort: 5432}
          lifecycle:
            preStop:
              # Until no new client is sent here. The image's stop signal then ends the sessions.
              exec: {command: [sleep, "5"]}
          resources: *server-resources
          securityContext: *unprivileged
          volumeMounts:
            - {name: data, mountPath: /var/lib/postgresql}
            - {name: socket, mountPath: /var/run/postgresql}
            - {name: shared-memory, mountPath: /dev/shm}

        # A pod that is stopped comes back with its data, so nothing here leaves the mesh.
        - name: agent
          image: *image
          command:
            - sh
            - -euc
            - |
              service=pgaa-node-${HOSTNAME##*-}
              address=$(getent hosts "$service") || {
                  echo "the service $service has no address: create it like pgaa-node-0" >&2
                  exit 1
              }
              export PGAA_NETWORK__ADVERTISE="${address%% *}"
              exec pgaa-agent run
          ports:
            - {name: probes, containerPort: 7434}
          readinessProbe:
            httpGet: {path: /readyz, port: probes}
            periodSeconds: 2
            failureThreshold: 1
          livenessProbe:
            httpGet: {path: /livez, port: probes}
            initialDelaySeconds: 30
            periodSeconds: 10
            timeoutSeconds: 5
          resources:
            requests: {cpu: 100m, memory: 128Mi}
            # The agent must not take the memory that PostgreSQL needs. Repairing a row takes six times its size.
            limits: {memory: 1Gi}
          securityContext: *unprivileged
          volumeMounts: *mounts

      volumes:
        - name: socket
          emptyDir: {}
        # Parallel queries need more than the 64 MB that containers have.
        - name: shared-memory
          emptyDir: {medium: Memory, sizeLimit: 1Gi}
        - name: configuration
          projected:
            defaultMode: 0440
            sources:
              - configMap: {name: pgaa}
              - secret: {name: pgaa-token}

  # The database and the node's identity belong together: one volume has both.
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}                        # yours
