{{/* A Service's name has no dot and begins with a letter. 50 characters leave room for every suffix. */}}
{{- define "katomic.name" -}}
  {{- $name := contains "katomic" .Release.Name | ternary .Release.Name (print .Release.Name "-katomic") }}
  {{- if not (regexMatch "^[a-z][-a-z0-9]{0,49}$" $name) }}
    {{- $name = printf "katomic-%s-%s" (.Release.Name | replace "." "-" | trunc 33) (sha256sum .Release.Name | trunc 8) }}
  {{- end }}
  {{- .Values.fullnameOverride | default $name }}
{{- end }}

{{/* A selector cannot change, and that of Katomic 0.2's manifest has only this label. So it tells releases apart. */}}
{{- define "katomic.selector" -}}
app.kubernetes.io/name: {{ include "katomic.name" . | quote }}
{{- end }}

{{/* The ports of the clients' Service, by name. */}}
{{- define "katomic.clientPorts" -}}
kafka: 9092
{{- if .Values.schemaRegistry.enabled }}
registry: {{ .Values.schemaRegistry.port }}
{{- end }}
{{- if .Values.httpProxy.enabled }}
proxy: {{ .Values.httpProxy.port }}
{{- end }}
{{- end }}

{{/* All ports of a pod, by name. */}}
{{- define "katomic.ports" -}}
{{ include "katomic.clientPorts" . }}
admin: 9644
rpc: 33145
{{- if .Values.external.enabled }}
external: 9094
{{- end }}
{{- end }}

{{/* A list with each pod's name, and its host and port for clients outside. */}}
{{- define "katomic.outside" -}}
{{- $external := .Values.external }}
{{- range $index := until (int .Values.replicas) }}
{{- $pod := printf "%s-%d" (include "katomic.name" $) $index }}
- pod: {{ $pod }}
  {{- with $external.addresses }}
  host: {{ index . (mod $index (len .)) | quote }}
  {{- else }}
  host: {{ $pod }}.{{ $external.domain }}
  {{- end }}
  {{- if eq $external.type "NodePort" }}
  port: {{ $external.port | default 31092 | add $index }}
  {{- else }}
  port: {{ $external.port | default 9094 }}
  {{- end }}
{{- end }}
{{- end }}
