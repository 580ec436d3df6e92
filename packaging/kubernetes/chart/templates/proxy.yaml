{{- if not (include "pgaa.isWitness" .) }}
{{- $name := print (include "pgaa.name" .) "-proxy" }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{ include "pgaa.labels" (list $ $name "proxy") }}
data:
  haproxy.cfg: |
    {{- include "pgaa.haproxy" . | nindent 4 }}
---
# HAProxy follows the home within a second. Kubernetes needs most of a minute to notice a dead machine.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {{ include "pgaa.labels" (list $ $name "proxy") }}
spec:
  replicas: {{ .Values.proxyReplicas }}
  selector:
    matchLabels: {app.kubernetes.io/name: {{ $name }}}
  template:
    metadata:
      labels: {{ include "pgaa.podLabels" (list $ $name "proxy") }}
      annotations:
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
        checksum/config: {{ include "pgaa.haproxy" . | sha256sum | quote }}
    spec:
      {{- include "pgaa.pod" . | nindent 6 }}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          matchLabelKeys: [pod-template-hash]
          labelSelector:
            matchLabels: {app.kubernetes.io/name: {{ $name }}}
      containers:
        - name: haproxy
          image: {{ include "pgaa.image" . }}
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
          configMap: {name: {{ $name }}}
{{- end }}
