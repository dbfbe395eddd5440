{{/* What the nodes' pods and that of a restore share. It ends in the list of volumes. */}}
{{- define "katomic.pod" -}}
automountServiceAccountToken: false
# The variables of a Service would begin with KATOMIC_ too.
enableServiceLinks: false
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- range $field, $value := pick .Values "imagePullSecrets" "priorityClassName" "serviceAccountName" "tolerations" "affinity" }}
{{- if $value }}
{{ dict $field $value | toYaml }}
{{- end }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{- include "katomic.texts" . | nindent 2 }}
{{- end }}
volumes:
  # `katomic backup verify` restores into it.
  - {name: scratch, emptyDir: {}}
  {{- with .Values.store.existingClaim }}
  - {name: store, persistentVolumeClaim: {claimName: {{ quote . }}}}
  {{- end }}
  {{- with .Values.extraVolumes }}{{ toYaml . | nindent 2 }}{{ end }}
{{- end }}

{{/* What all containers share. It ends in the list of mounts. */}}
{{- define "katomic.container" -}}
image: {{ printf "%s:%s" .Values.image.repository (include "katomic.text" .Values.image.tag) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
command: [/usr/bin/katomic]
terminationMessagePolicy: FallbackToLogsOnError
resources: {{- toYaml .Values.resources | nindent 2 }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- with .Values.store.existingSecret }}
envFrom:
  - secretRef: {name: {{ quote . }}}
{{- end }}
volumeMounts:
  - {name: data, mountPath: /var/lib/katomic}
  - {name: scratch, mountPath: /tmp}
  {{- if .Values.store.existingClaim }}
  - {name: store, mountPath: /mnt/store}
  {{- end }}
  {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 2 }}{{ end }}
{{- end }}

{{/* The check sees the same files and variables as the node. */}}
{{- define "katomic.nodeContainer" -}}
{{ include "katomic.container" . }}
  {{- if .Values.tls.enabled }}
  - {name: tls, mountPath: /etc/katomic/tls, readOnly: true}
  {{- end }}
  {{- if .Values.external.enabled }}
  - {name: addresses, mountPath: /etc/katomic.toml, subPathExpr: $(POD).toml, readOnly: true}
  {{- end }}
env:
  {{- include "katomic.variables" . | nindent 2 }}
  {{- range .Values.extraEnv }}
  - {{ include "katomic.variable" . }}
  {{- end }}
{{- end }}

{{/* An entry of extraEnv, whose value must be a string. */}}
{{- define "katomic.variable" -}}
  {{- include "katomic.texts" (pick . "value") | fromYaml | merge (omit . "value") | toJson }}
{{- end }}

{{- define "katomic.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .Values.storage.storageClass }}
storageClassName: {{ trimPrefix "-" . | quote }}
{{- end }}
resources:
  requests:
    storage: {{ .Values.storage.size }}
{{- end }}
