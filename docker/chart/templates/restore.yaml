{{- if .Values.restore.enabled }}
{{- $name := include "katomic.name" . }}
{{- $selector := include "katomic.selector" . -}}
# The StatefulSet takes it over by its name.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-{{ $name }}-0
  labels: { {{- $selector -}} }
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
spec: {{- include "katomic.claim" . | nindent 2 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  # A Job cannot change, so each attempt is a new one.
  name: {{ $name }}-restore-{{ .Release.Revision }}
  labels: { {{- $selector -}} }
spec:
  backoffLimit: 0
  template:
    metadata:
      labels: {{- include "katomic.podLabels" . | nindent 8 }}
      annotations: {{- include "katomic.texts" .Values.podAnnotations | nindent 8 }}
    spec:
      {{- include "katomic.pod" . | nindent 6 }}
        - {name: data, persistentVolumeClaim: {claimName: data-{{ $name }}-0}}
      restartPolicy: Never
      containers:
        - name: restore
          args:
            - restore
            - --data-dir=/var/lib/katomic
            {{- include "katomic.storeFlags" . | trim | nindent 12 }}
            {{- range .Values.restore.flags }}
            - {{ include "katomic.literal" . }}
            {{- end }}
          {{- include "katomic.container" . | nindent 10 }}
          env:
            {{- include "katomic.storeVariables" . | trim | nindent 12 }}
            {{- range .Values.extraEnv }}
            - {{ include "katomic.variable" . }}
            {{- end }}
{{- end }}
