{{- include "katomic.check" . }}
{{- $name := include "katomic.name" . }}
{{- $selector := include "katomic.selector" . }}
{{- $scheme := .Values.tls.enabled | default false | ternary "HTTPS" "HTTP" }}
{{- $annotations := dict }}
{{- if not .Values.monitoring.podMonitor }}
{{- $annotations = dict "prometheus.io/scrape" true "prometheus.io/port" 9644 "prometheus.io/scheme" (lower $scheme) }}
{{- end }}
{{- $_ := set $annotations "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes" "scratch" }}
{{- if .Values.external.enabled }}
{{- $_ := include "katomic.outside" . | sha256sum | set $annotations "checksum/addresses" }}
{{- end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ quote $name }}
  labels: { {{- $selector -}} }
spec:
  replicas: {{ if .Values.restore.enabled }}0{{ else }}{{ .Values.replicas }}{{ end }}
  serviceName: {{ quote $name }}
  # The cluster is founded when all seeds answer.
  podManagementPolicy: Parallel
  minReadySeconds: {{ int .Values.minReadySeconds }}
  selector:
    matchLabels: { {{- $selector -}} }
  template:
    metadata:
      labels: {{- include "katomic.texts" (include "katomic.podLabels" . | fromYaml | merge (fromYaml $selector)) | nindent 8 }}
      annotations: {{- include "katomic.texts" (.Values.podAnnotations | default dict | mergeOverwrite $annotations) | nindent 8 }}
    spec:
      {{- include "katomic.pod" . | nindent 6 }}
        {{- if .Values.tls.enabled }}
        - {name: tls, secret: {secretName: {{ quote .Values.tls.existingSecret }}}}
        {{- end }}
        {{- if .Values.external.enabled }}
        - {name: addresses, configMap: {name: {{ $name }}-addresses}}
        {{- end }}
      terminationGracePeriodSeconds: 30
      {{- if not .Values.affinity }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: { {{- $selector -}} }
      {{- end }}
      {{- if .Values.racks.enabled }}
      topologySpreadConstraints:
        - topologyKey: {{ quote .Values.racks.topologyKey }}
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: { {{- $selector -}} }
      {{- end }}
      initContainers:
        - name: config-check
          args:
            - config
            - check
            {{- include "katomic.flags" . | nindent 12 }}
          {{- include "katomic.nodeContainer" . | nindent 10 }}
      containers:
        - name: katomic
          args:
            - serve
            {{- include "katomic.flags" . | nindent 12 }}
          {{- include "katomic.nodeContainer" . | nindent 10 }}
          ports:
            {{- range $port, $number := include "katomic.ports" . | fromYaml }}
            - {name: {{ $port }}, containerPort: {{ $number }}}
            {{- end }}
          # Ready: a leader is known, and the node is in sync, because the disruption budget counts only readiness.
          # Two failures in a row outlast an election. Alive: the process answers, also while it replays its log.
          readinessProbe:
            httpGet: {path: "/v1/status/ready?in_sync=true", port: admin, scheme: {{ $scheme }}}
            periodSeconds: 3
            timeoutSeconds: 3
            failureThreshold: 2
          livenessProbe:
            httpGet: {path: /v1/status/live, port: admin, scheme: {{ $scheme }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
  volumeClaimTemplates:
    - metadata:
        name: data
      spec: {{- include "katomic.claim" . | nindent 8 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ quote $name }}
  labels: { {{- $selector -}} }
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { {{- $selector -}} }
