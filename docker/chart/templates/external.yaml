{{- if .Values.external.enabled }}
{{- $name := include "katomic.name" . }}
{{- $selector := include "katomic.selector" . }}
{{- $external := .Values.external }}
{{- $pods := include "katomic.outside" . | fromYamlArray -}}
# The image has no shell that could choose an address, so each pod mounts the file with its name.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-addresses
  labels: { {{- $selector -}} }
data:
  {{- range $pods }}
  {{ .pod }}.toml: |
    advertise_kafka_addr = "internal://{{ .pod }}.{{ $name }}.{{ $.Release.Namespace }}.svc:9092,external://{{ .host }}:{{ .port }}"
  {{- end }}
{{- range $pods }}
{{- $annotations := empty $external.domain | ternary dict (dict "external-dns.alpha.kubernetes.io/hostname" .host) }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .pod }}-external
  labels: { {{- $selector -}} }
  annotations: {{- include "katomic.texts" ($external.annotations | default dict | mergeOverwrite $annotations) | nindent 4 }}
spec:
  type: {{ $external.type }}
  {{- if and $.Values.networkPolicy.external (eq $external.type "LoadBalancer") }}
  # Otherwise the NetworkPolicy sees a machine's address in place of the client's.
  externalTrafficPolicy: Local
  {{- end }}
  # A node can lead before its next probe.
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: {{ .pod }}}
  {{- with $external.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  ports:
    - name: kafka
      port: {{ .port }}
      targetPort: external
      {{- if eq $external.type "NodePort" }}
      nodePort: {{ .port }}
      {{- end }}
{{- end }}
{{- end }}
