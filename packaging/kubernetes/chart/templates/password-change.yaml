{{- $name := include "pgaa.name" . }}
{{- $former := lookup "v1" "Secret" .Release.Namespace (print $name "-app") | dig "data" "password" "" | b64dec }}
{{- if and .Values.createSecrets .Values.password $former (ne $former .Values.password) }}
{{- $job := print $name "-password" }}
# The role gets a new password before the application's secret does. If that fails, so does the upgrade.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $job }}
  labels: {{ include "pgaa.labels" (list $ $job "password") }}
  annotations: {helm.sh/hook: pre-upgrade, helm.sh/hook-weight: "-1", helm.sh/hook-delete-policy: "before-hook-creation,hook-succeeded"}
data:
  NEW_PASSWORD: {{ b64enc .Values.password | quote }}
  PGPASSWORD: {{ b64enc $former | quote }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $job }}
  labels: {{ include "pgaa.labels" (list $ $job "password") }}
  annotations: {helm.sh/hook: pre-upgrade, helm.sh/hook-delete-policy: "before-hook-creation,hook-succeeded"}
spec:
  backoffLimit: 2
  template:
    metadata:
      labels: {{ include "pgaa.podLabels" (list $ $job "password") }}
    spec:
      {{- include "pgaa.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: psql
          image: {{ include "pgaa.image" . }}
          command:
            - bash
            - -euc
            - |
              # ALTER ROLE, or the upgrade in another cluster, may have set it already.
              PGPASSWORD=$NEW_PASSWORD psql -X -c '' 2>/dev/null ||
                  printf '%s\n' "$NEW_PASSWORD" "$NEW_PASSWORD" | psql -X -c '\password'
          envFrom: [{secretRef: {name: {{ $job }} }}]
          env:
            - {name: PGHOST, value: {{ quote $name }} }
            - {name: PGUSER, value: {{ quote .Values.user }} }
            - {name: PGDATABASE, value: {{ quote .Values.database }} }
            - {name: PGSSLMODE, value: require}
            - {name: PGCONNECT_TIMEOUT, value: "15"}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 128Mi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
{{- end }}
