{{- if .Values.networkPolicy.enabled }}
{{- $selector := include "katomic.selector" . -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "katomic.name" . | quote }}
  labels: { {{- $selector -}} }
spec:
  podSelector:
    matchLabels: { {{- $selector -}} }
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: { {{- $selector -}} }
    {{- with .Values.networkPolicy.clients }}
    - from: {{- toYaml . | nindent 8 }}
      ports:
        {{- range include "katomic.clientPorts" $ | fromYaml }}
        - port: {{ . }}
        {{- end }}
    {{- end }}
    {{- with .Values.networkPolicy.admin }}
    - from: {{- toYaml . | nindent 8 }}
      ports:
        - port: 9644
    {{- end }}
    {{- if .Values.external.enabled }}
    - ports:
        - port: 9094
      {{- with .Values.networkPolicy.external }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- end }}
{{- end }}
