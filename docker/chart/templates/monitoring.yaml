{{- $name := include "katomic.name" . }}
{{- $selector := include "katomic.selector" . }}
{{- $labels := include "katomic.texts" (.Values.monitoring.labels | default dict | mergeOverwrite (fromYaml $selector)) }}
{{- if .Values.monitoring.podMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ quote $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  selector:
    matchLabels: { {{- $selector -}} }
  podMetricsEndpoints:
    - port: admin
      path: /metrics
      interval: {{ .Values.monitoring.interval }}
      {{- if .Values.tls.enabled }}
      scheme: https
      tlsConfig:
        ca:
          secret: {name: {{ quote .Values.tls.existingSecret }}, key: ca.crt}
        serverName: {{ $name }}-0.{{ $name }}.{{ .Release.Namespace }}.svc
      {{- end }}
      relabelings:
        # To the alerts and dashboards, a cluster is a job whose name begins with katomic.
        - {action: replace, targetLabel: job, replacement: katomic/{{ .Release.Namespace }}/{{ $name }}}
        # A pod's address changes with each restart.
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- if .Values.monitoring.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ quote $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  groups:
    {{- range $path, $_ := .Files.Glob "alerts/*.yaml" }}
    {{- ($.Files.Get $path | fromYaml).groups | toYaml | nindent 4 }}
    {{- else }}
    {{- fail "this copy of the chart lacks alerts/, which is a link to grafana/alerts" }}
    {{- end }}
{{- end }}
