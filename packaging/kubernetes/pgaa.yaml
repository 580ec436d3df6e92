# A mesh of three nodes, rendered from chart/ by ./render. See docs/kubernetes.md.
#
# Change the image and agent.toml, create the secrets, and run: kubectl apply --server-side -f pgaa.yaml
# Without --server-side kubectl can lose one of two ports that differ only in the protocol.
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: pgaa
  labels: {"app.kubernetes.io/component":"database","app.kubernetes.io/instance":"pgaa","app.kubernetes.io/name":"pgaa","app.kubernetes.io/version":"0.7.0"}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: pgaa}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: pgaa-proxy
  labels: {"app.kubernetes.io/component":"proxy","app.kubernetes.io/instance":"pgaa","app.kubernetes.io/name":"pgaa-proxy","app.kubernetes.io/version":"0.7.0"}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: pgaa-proxy}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: pgaa
  labels: {"app.kubernetes.io/component":"database","app.kubernetes.io/instance":"pgaa","app.kubernetes.io/name":"pgaa","app.kubernetes.io/version":"0.7.0"}
data:
  agent.toml: |
    [cluster]
    bootstrap_expect = 3
    late_joins_h = 87600
    name = "shop"
    seeds = ["pgaa-node-0","pgaa-node-1","pgaa-node-2"]
    [network]
    http = "0.0.0.0:7433"
    names = ["pgaa","pgaa.default","pgaa.default.svc","pgaa.default.svc.cluster.local","pgaa-any","pgaa-any.default","pgaa-any.default.svc","pgaa-any.default.svc.cluster.local"]
    [paths]
    state_dir = "/var/lib/postgresql/pgaa"
    [postgres]
    clients = ["10.0.0.0/8","172.16.0.0/12","192.168.0.0/16","100.64.0.0/10","fc00::/7"]
    data_dir = "/var/lib/postgresql/data"
    database = "shop"
    owner = "shop"
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: pgaa-proxy
  labels: {"app.kubernetes.io/component":"proxy","app.kubernetes.io/instance":"pgaa","app.kubernetes.io/name":"pgaa-proxy","app.kubernetes.io/version":"0.7.0"}
data:
  haproxy.cfg: |
    global
        log stdout format raw local0 notice
        maxconn 4000
    defaults
        mode tcp
        log global
        option tcplog
        option dontlognull
        retries 3
        option redispatch 1
        timeout connect 2s
        timeout check 500ms
        timeout client 24d
        timeout server 24d
        option clitcpka
        option srvtcpka
        # A node that says no twice gets no new connections, and its open ones end: applications connect again, to
        # another node. A node that is about to restart or to leave answers 404 (disable-on-404): its open connections
        # stay, and the node ends each between two transactions.
        default-server check port 7434 inter 500ms fastinter 250ms downinter 250ms fall 2 rise 1 on-marked-down shutdown-sessions
    # All applications write to one node, the home. Two nodes never change one row at once.
    listen postgres
        bind *:5432
        # The nodes see only the proxy's address.
        acl client src 127.0.0.0/8
        acl client src 10.0.0.0/8
        acl client src 172.16.0.0/12
        acl client src 192.168.0.0/16
        acl client src 100.64.0.0/10
        acl client src fc00::/7
        tcp-request connection reject if !client
        # After a start or reload every node counts as up until its first check. Connections wait for that: the checks of
        # without-home come later, and normally all fail. Otherwise the first connections wait for a second.
        tcp-request inspect-delay 1s
        tcp-request content accept if { nbsrv(without-home) eq 0 } || { var(proc.checked) -m found }
        tcp-request content set-var(proc.checked) bool(1) if WAIT_END
        option httpchk GET /home
        http-check disable-on-404
        http-check expect status 200
        server node-0 pgaa-node-0:5432
        server node-1 pgaa-node-1:5432
        server node-2 pgaa-node-2:5432
        server node-3 pgaa-node-3:5432
        server node-4 pgaa-node-4:5432
        server node-0-alone pgaa-node-0:5432 backup no-check track without-home/node-0
        server node-1-alone pgaa-node-1:5432 backup no-check track without-home/node-1
        server node-2-alone pgaa-node-2:5432 backup no-check track without-home/node-2
        server node-3-alone pgaa-node-3:5432 backup no-check track without-home/node-3
        server node-4-alone pgaa-node-4:5432 backup no-check track without-home/node-4
        # While there is no home, a new connection waits for up to 10 s: it is sent to a closed port, and retried twice a
        # second. If HAProxy refused it instead, PgBouncer would disconnect its clients.
        server no-home 127.0.0.1:1 backup no-check
        timeout connect 500ms
        retries 20
    # Without a majority there is no home, but in the mode "any" the remaining nodes still take writes. One of them gets the
    # connections after 8 s, which is longer than a move of the home takes.
    backend without-home
        option httpchk GET /writable?without_home
        http-check disable-on-404
        http-check expect status 200
        server node-0 pgaa-node-0:5432 rise 32
        server node-1 pgaa-node-1:5432 rise 32
        server node-2 pgaa-node-2:5432 rise 32
        server node-3 pgaa-node-3:5432 rise 32
        server node-4 pgaa-node-4:5432 rise 32
    # For applications that may write to any node, and for reads. A node that is more than two seconds behind the
    # others gets none of them.
    listen postgres-any
        bind *:5433
        # The nodes see only the proxy's address.
        acl client src 127.0.0.0/8
        acl client src 10.0.0.0/8
        acl client src 172.16.0.0/12
        acl client src 192.168.0.0/16
        acl client src 100.64.0.0/10
        acl client src fc00::/7
        tcp-request connection reject if !client
        balance leastconn
        option httpchk GET /readyz?max_lag=2s
        http-check disable-on-404
        http-check expect status 200
        server node-0 pgaa-node-0:5432
        server node-1 pgaa-node-1:5432
        server node-2 pgaa-node-2:5432
        server node-3 pgaa-node-3:5432
        server node-4 pgaa-node-4:5432
    frontend metrics
        bind :7433
        mode http
        monitor-uri /livez
        http-request use-service prometheus-exporter if { path /metrics }
---
# Applications connect here. It always leads to a node that takes writes.
apiVersion: v1
kind: Service
metadata:
  name: pgaa
  labels: {"app.kubernetes.io/component":"database","app.kubernetes.io/instance":"pgaa","app.kubernetes.io/name":"pgaa","app.kubernetes.io/version":"0.7.0"}
spec:
  type: ClusterIP
  selector: {app.kubernetes.io/name: pgaa-proxy}
  sessionAffinity: None
  ports:
    - {name: postgresql, port: 5432, targetPort: postgresql}
---
# Any ready node. With one writer it is only for reads.
apiVersion: v1
kind: Service
metadata:
  name: pgaa-any
  labels: {"app.kubernetes.io/component":"database","app.kubernetes.io/instance":"pgaa","app.kubernetes.io/name":"pgaa","app.kubernetes.io/version":"0.7.0"}
spec:
  selector: {app.kubernetes.io/name: pgaa}
  ports:
    - {name: postgresql, port: 5432, targetPort: postgresql}
---
# The pods' names, and their metrics.
apiVersion: v1
kind: Service
metadata:
  name: pgaa-nodes
  labels: {"app.kubernetes.io/component":"database","app.kubernetes.io/instance":"pgaa","app.kubernetes.io/name":"pgaa","app.kubernetes.io/version":"0.7.0"}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: pgaa}
  ports:
    - {name: metrics, port: 7433}
---
# A node's stable address. Its peers need it before it is ready.
apiVersion: v1
kind: Service
metadata:
  name: pgaa-node-0
  labels: {"app.kubernetes.io/component":"database","app.kubernetes.io/instance":"pgaa","app.kubernetes.io/name":"pgaa","app.kubernetes.io/version":"0.7.0"}
spec:
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: pgaa-0}
  ports:
    - {name: grpc, port: 7432, protocol: TCP}
    - {name: gossip, port: 7432, protocol: UDP}
    - {name: postgresql, port: 5432, protocol: TCP}
    - {name: probes, port: 7434, protocol: TCP}
---
# A node's stable address. Its peers need it before it is ready.
apiVersion: v1
kind: Service
metadata:
  name: pgaa-node-1
  labels: {"app.kubernetes.io/component":"database","app.kubernetes.io/instance":"pgaa","app.kubernetes.io/name":"pgaa","app.kubernetes.io/version":"0.7.0"}
spec:
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: pgaa-1}
  ports:
    - {name: grpc, port: 7432, protocol: TCP}
    - {name: gossip, port: 7432, protocol: UDP}
    - {name: postgresql, port: 5432, protocol: TCP}
    - {name: probes, port: 7434, protocol: TCP}
---
# A node's stable address. Its peers need it before it is ready.
apiVersion: v1
kind: Service
metadata:
  name: pgaa-node-2
  labels: {"app.kubernetes.io/component":"database","app.kubernetes.io/instance":"pgaa","app.kubernetes.io/name":"pgaa","app.kubernetes.io/version":"0.7.0"}
spec:
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: pgaa-2}
  ports:
    - {name: grpc, port: 7432, protocol: TCP}
    - {name: gossip, port: 7432, protocol: UDP}
    - {name: postgresql, port: 5432, protocol: TCP}
    - {name: probes, port: 7434, protocol: TCP}
---
# A node's stable address. Its peers need it before it is ready.
apiVersion: v1
kind: Service
metadata:
  name: pgaa-node-3
  labels: {"app.kubernetes.io/component":"database","app.kubernetes.io/instance":"pgaa","app.kubernetes.io/name":"pgaa","app.kubernetes.io/version":"0.7.0"}
spec:
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: pgaa-3}
  ports:
    - {name: grpc, port: 7432, protocol: TCP}
    - {name: gossip, port: 7432, protocol: UDP}
    - {name: postgresql, port: 5432, protocol: TCP}
    - {name: probes, port: 7434, protocol: TCP}
---
# A node's stable address. Its peers need it before it is ready.
apiVersion: v1
kind: Service
metadata:
  name: pgaa-node-4
  labels: {"app.kubernetes.io/component":"database","app.kubernetes.io/instance":"pgaa","app.kubernetes.io/name":"pgaa","app.kubernetes.io/version":"0.7.0"}
spec:
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: pgaa-4}
  ports:
    - {name: grpc, port: 7432, protocol: TCP}
    - {name: gossip, port: 7432, protocol: UDP}
    - {name: postgresql, port: 5432, protocol: TCP}
    - {name: probes, port: 7434, protocol: TCP}
---
# HAProxy follows the home within a second. Kubernetes needs most of a minute to notice a dead machine.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: pgaa-proxy
  labels: {"app.kubernetes.io/component":"proxy","app.kubernetes.io/instance":"pgaa","app.kubernetes.io/name":"pgaa-proxy","app.kubernetes.io/version":"0.7.0"}
spec:
  replicas: 2
  selector:
    matchLabels: {app.kubernetes.io/name: pgaa-proxy}
  template:
    metadata:
      labels: {"app.kubernetes.io/component":"proxy","app.kubernetes.io/instance":"pgaa","app.kubernetes.io/name":"pgaa-proxy","app.kubernetes.io/version":"0.7.0"}
      annotations:
        checksum/config: "27688bc4e418315f1738d99984223c3207f9cd9c66f207cb43a12640ea31740c"
    spec:
      automountServiceAccountToken: false
      # Kubernetes would set variables that begin with PGAA_, as the agent's settings do.
      enableServiceLinks: false
      securityContext: {"fsGroup":999,"fsGroupChangePolicy":"OnRootMismatch","runAsGroup":999,"runAsNonRoot":true,"runAsUser":999,"seccompProfile":{"type":"RuntimeDefault"}}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          matchLabelKeys: [pod-template-hash]
          labelSelector:
            matchLabels: {app.kubernetes.io/name: pgaa-proxy}
      containers:
        - name: haproxy
          image: ghcr.io/OWNER/pgaa-agent:0.7.0
          command: [haproxy, -W, -f, /etc/haproxy/haproxy.cfg]
          ports:
            - {name: postgresql, containerPort: 5432}
            - {name: metrics, containerPort: 7433}
          readinessProbe:
            httpGet: {path: /livez, port: metrics}
            # Every node counts as the home until its first check.
            initialDelaySeconds: 2
            periodSeconds: 2
          lifecycle:
            preStop:
              # Until no new client is sent here.
              exec: {command: [sleep, "5"]}
          resources:
            requests: {cpu: 100m, memory: 64Mi}
            limits: {memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: configuration, mountPath: /etc/haproxy, readOnly: true}
      volumes:
        - name: configuration
          configMap: {name: pgaa-proxy}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: pgaa
  labels: {"app.kubernetes.io/component":"database","app.kubernetes.io/instance":"pgaa","app.kubernetes.io/name":"pgaa","app.kubernetes.io/version":"0.7.0"}
spec:
  serviceName: pgaa-nodes
  replicas: 3
  # The first node is ready only when the others are there. Updates still go one by one.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: pgaa}
  template:
    metadata:
      labels: {"app.kubernetes.io/component":"database","app.kubernetes.io/instance":"pgaa","app.kubernetes.io/name":"pgaa","app.kubernetes.io/version":"0.7.0"}
      annotations:
        checksum/config: "a3d6dacb18721c1405c33011034a502d1d3c66a3921716b049a68b1d5a1ae876"
        prometheus.io/scrape: "true"
        prometheus.io/port: "7433"
    spec:
      automountServiceAccountToken: false
      # Kubernetes would set variables that begin with PGAA_, as the agent's settings do.
      enableServiceLinks: false
      securityContext: {"fsGroup":999,"fsGroupChangePolicy":"OnRootMismatch","runAsGroup":999,"runAsNonRoot":true,"runAsUser":999,"seccompProfile":{"type":"RuntimeDefault"}}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: pgaa}
      # The node drains, writes a checkpoint, and sends the others what they lack.
      terminationGracePeriodSeconds: 180
      containers:
        # It runs PostgreSQL too.
        - name: agent
          image: ghcr.io/OWNER/pgaa-agent:0.7.0
          command:
            - bash
            - -euc
            - |
              service=pgaa-node-${POD##*-}
              address=$(getent hosts "$service") || {
                  echo "the service $service has no address: raise the value maxReplicas" >&2
                  exit 1
              }
              PGAA_NETWORK__ADVERTISE=${address%% *} exec pgaa-agent container
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: PGAA_NODE__NAME, value: "$(POD)"}
            # A pod that has lost its volume takes the place of its former self.
            - {name: PGAA_NODE__REPLACES, value: "$(PGAA_NODE__NAME)"}
          ports:
            - {name: postgresql, containerPort: 5432}
            - {name: metrics, containerPort: 7433}
            - {name: probes, containerPort: 7434}
          # A rollout continues when this node has caught up. There is no liveness probe, because it would stop
          # a working server together with its agent.
          readinessProbe:
            httpGet: {path: "/readyz?max_lag=10s", port: probes}
            periodSeconds: 2
            failureThreshold: 1
          resources: {"limits":{"memory":"3Gi"},"requests":{"cpu":"500m","memory":"1Gi"}}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/postgresql}
            - {name: shared-memory, mountPath: /dev/shm}
            - {name: configuration, mountPath: /etc/pgaa, readOnly: true}
      volumes:
        # Parallel queries need more than the 64 MB that containers have.
        - name: shared-memory
          emptyDir: {medium: Memory, sizeLimit: 1Gi}
        - name: configuration
          projected:
            defaultMode: 0440
            sources:
              - configMap: {name: pgaa}
              - secret: {name: pgaa-token}
              - secret: {name: pgaa-app, optional: true, items: [{key: password, path: owner-password}]}
              # By these the agent notices that its volume was restored in another cluster or namespace.
              - configMap: {name: kube-root-ca.crt, optional: true, items: [{key: ca.crt, path: kubernetes/ca.crt}]}
              - downwardAPI: {items: [{path: kubernetes/namespace, fieldRef: {fieldPath: metadata.namespace}}]}
  # The database and the node's identity belong together: one volume has both.
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
