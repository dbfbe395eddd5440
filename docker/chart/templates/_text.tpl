{{/* A value as it was typed. Helm reads a file's numbers as floats, and would print 604800000 as 6.048e+08. */}}
{{- define "katomic.text" -}}
  {{- if kindIs "slice" . }}
    {{- range $index, $item := . }}{{ if $index }},{{ end }}{{ include "katomic.text" $item }}{{ end }}
  {{- else if kindIs "string" . }}
    {{- . }}
  {{- else if not (kindIs "float64" .) }}
    {{- toJson . }}
  {{- else if eq . 9223372036854775807.0 }}
    {{- /* Kafka's way to say "no limit". */ -}}
    9223372036854775807
  {{- else if ge . 9007199254740992.0 }}
    {{- fail (printf "Helm has rounded a number to %s: put it in quotes" (toJson .)) }}
  {{- else }}
    {{- toJson . }}
  {{- end }}
{{- end }}

{{/* Labels or annotations, whose values must be strings. */}}
{{- define "katomic.texts" -}}
  {{- $texts := dict }}
  {{- range $name, $value := . }}
    {{- if not (kindIs "invalid" $value) }}{{ $_ := set $texts $name (include "katomic.text" $value) }}{{ end }}
  {{- end }}
  {{- toYaml $texts }}
{{- end }}

{{/* An argument or a variable's value in which Kubernetes expands nothing. */}}
{{- define "katomic.literal" -}}
  {{- include "katomic.text" . | replace "$" "$$" | quote }}
{{- end }}

{{/* Copies the settings of `from` to `into`, as texts. `--set settings.a.b=1` gives nested maps. */}}
{{- define "katomic.flatten" -}}
  {{- range $key, $value := .from }}
    {{- $name := print $.prefix $key }}
    {{- if kindIs "map" $value }}
      {{- include "katomic.flatten" (dict "from" $value "into" $.into "prefix" (print $name ".")) }}
    {{- else if not (kindIs "invalid" $value) }}
      {{- if hasKey $.into $name }}
        {{- fail (printf "settings has %s twice: override it with --set 'settings.%s=...'" $name (replace "." "\\." $name)) }}
      {{- end }}
      {{- $_ := set $.into $name (include "katomic.text" $value) }}
    {{- end }}
  {{- end }}
{{- end }}
