{{/* The settings that follow from the values. `settings` cannot change them. */}}
{{- define "katomic.ownSettings" -}}
{{- $tls := .Values.tls }}
{{- $auth := .Values.auth }}
{{- $http := include "katomic.httpListeners" . | fromYamlArray }}
{{- if $tls.enabled }}
listener.security.protocol.map: {{ if $auth.enabled }}SASL_{{ end }}SSL,admin:SSL
ssl.keystore.location: /etc/katomic/tls/tls.crt
katomic.ssl.key.location: /etc/katomic/tls/tls.key
katomic.rpc.tls: {{ $tls.peers }}
{{- else if $auth.enabled }}
listener.security.protocol.map: SASL_PLAINTEXT
{{- end }}
{{- if $tls.requireClientCertificate }}
{{- /* Not for all listeners at once, because the probes have no certificate. */}}
{{- range concat $http (list "internal" (and .Values.external.enabled "external")) | compact }}
listener.name.{{ . }}.ssl.client.auth: required
{{- end }}
listener.name.admin.ssl.client.auth: requested
{{- end }}
{{- if $auth.enabled }}
{{- $users := list (print "User:" $auth.username) }}
{{- range $auth.superusers }}{{ $users = append $users (print "User:" (trimPrefix "User:" .)) }}{{ end }}
super.users: {{ join ";" $users | quote }}
authorizer.class.name: StandardAuthorizer
katomic.admin.require.auth: "true"
{{- end }}
{{- range $name, $value := include "katomic.store" . | fromYaml }}
katomic.store.{{ $name }}: {{ quote $value }}
{{- end }}
{{- range $name, $value := include "katomic.tiered" . | fromYaml }}
{{- if not (hasKey (include "katomic.tieredNames" $ | fromYaml) $name) }}
{{ $name }}: {{ quote $value }}
{{- end }}
{{- end }}
{{- if .Values.backup.enabled }}
katomic.backup.retention.ms: {{ include "katomic.text" .Values.backup.retention | quote }}
{{- end }}
{{- end }}

{{/* Those that it can change. */}}
{{- define "katomic.defaultSettings" -}}
{{- if .Values.tls.enabled }}
ssl.truststore.location: /etc/katomic/tls/ca.crt
katomic.rpc.principals: self
{{- end }}
{{- if and .Values.tls.enabled (not .Values.auth.enabled) (not .Values.tls.requireClientCertificate) }}
{{- /* With TLS alone nobody has a login, so these ports are as open as Kafka's. */}}
{{- with include "katomic.httpListeners" . | fromYamlArray }}
katomic.unsecured.ports: {{ join "," . }}
{{- range . }}
listener.name.{{ . }}.katomic.http.login: "false"
{{- end }}
{{- end }}
{{- end }}
{{- if .Values.racks.enabled }}
replica.selector.class: org.apache.kafka.common.replica.RackAwareReplicaSelector
{{- end }}
{{- end }}

{{- define "katomic.givenSettings" -}}
  {{- $given := dict }}
  {{- include "katomic.flatten" (dict "from" .Values.settings "into" $given "prefix" "") }}
  {{- toYaml $given }}
{{- end }}

{{- define "katomic.httpListeners" -}}
  {{- list (and .Values.schemaRegistry.enabled "schema-registry") (and .Values.httpProxy.enabled "http-proxy") | compact | toYaml }}
{{- end }}

{{/* The flags of `serve` and `config check`. The admin address is one, because commands in the pod use its variable. */}}
{{- define "katomic.flags" -}}
- --admin-addr=0.0.0.0:9644
{{- $settings := dict }}
{{- range list "katomic.defaultSettings" "katomic.givenSettings" "katomic.ownSettings" }}
{{- $settings = include . $ | fromYaml | mergeOverwrite $settings }}
{{- end }}
{{- range $name, $value := $settings }}
- {{ include "katomic.literal" (printf "--set=%s=%s" $name $value) }}
{{- end }}
{{- end }}

{{/* A node's variables. It gets no node id, because a pod with a new volume needs a new one. */}}
{{- define "katomic.variables" -}}
{{- $name := include "katomic.name" . }}
{{- $seeds := list }}
{{- range until (int .Values.replicas) }}
{{- $seeds = append $seeds (printf "%s-%d.%s.$(NAMESPACE).svc:33145" $name . $name) }}
{{- end -}}
- {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
- {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
- {name: POD_HOST, value: "$(POD).{{ $name }}.$(NAMESPACE).svc"}
- {name: KATOMIC_MODE, value: production}
- {name: KATOMIC_DATA_DIR, value: /var/lib/katomic}
- {name: KATOMIC_SEEDS, value: {{ join "," $seeds | quote }}}
- {name: KATOMIC_RPC_ADDR, value: "0.0.0.0:33145"}
- {name: KATOMIC_ADVERTISE_RPC_ADDR, value: "$(POD_HOST):33145"}
{{- if .Values.external.enabled }}
- {name: KATOMIC_KAFKA_ADDR, value: "internal://0.0.0.0:9092,external://0.0.0.0:9094"}
- {name: KATOMIC_CONFIG, value: /etc/katomic.toml}
{{- else }}
- {name: KATOMIC_KAFKA_ADDR, value: "internal://0.0.0.0:9092"}
- {name: KATOMIC_ADVERTISE_KAFKA_ADDR, value: "internal://$(POD_HOST):9092"}
{{- end }}
{{- if .Values.schemaRegistry.enabled }}
- {name: KATOMIC_SCHEMA_REGISTRY_ADDR, value: "0.0.0.0:{{ .Values.schemaRegistry.port }}"}
{{- end }}
{{- if .Values.httpProxy.enabled }}
- {name: KATOMIC_PANDAPROXY_ADDR, value: "0.0.0.0:{{ .Values.httpProxy.port }}"}
{{- /* A consumer instance lives on one node, so its address must not be the Service's. */}}
- {name: KATOMIC_ADVERTISE_PANDAPROXY_ADDR, value: "$(POD_HOST):{{ .Values.httpProxy.port }}"}
{{- end }}
{{- include "katomic.storeVariables" . }}
{{- if .Values.racks.enabled }}
- name: KATOMIC_RACK
  valueFrom: {fieldRef: {fieldPath: "metadata.labels['{{ .Values.racks.podLabel | default .Values.racks.topologyKey }}']"}}
{{- end }}
{{- if .Values.auth.enabled }}
- {name: KATOMIC_USER, value: {{ include "katomic.literal" .Values.auth.username }}}
- name: KATOMIC_PASSWORD
  valueFrom: {secretKeyRef: {name: {{ quote .Values.auth.existingSecret }}, key: {{ quote .Values.auth.passwordKey }}}}
- {name: RP_BOOTSTRAP_USER, value: "$(KATOMIC_USER):$(KATOMIC_PASSWORD)"}
{{- end }}
{{- if .Values.tls.enabled }}
# For commands in the pod.
- {name: KATOMIC_BOOTSTRAP, value: "$(POD_HOST):9092"}
- {name: KATOMIC_ADMIN_ADDR, value: "$(POD_HOST):9644"}
- {name: KATOMIC_TLS_CA, value: /etc/katomic/tls/ca.crt}
- {name: KATOMIC_ADMIN_TLS_CA, value: /etc/katomic/tls/ca.crt}
{{- end }}
{{- if .Values.tls.requireClientCertificate }}
- {name: KATOMIC_TLS_CERT, value: /etc/katomic/tls/tls.crt}
- {name: KATOMIC_TLS_KEY, value: /etc/katomic/tls/tls.key}
- {name: KATOMIC_ADMIN_TLS_CERT, value: /etc/katomic/tls/tls.crt}
- {name: KATOMIC_ADMIN_TLS_KEY, value: /etc/katomic/tls/tls.key}
{{- end }}
{{- end }}
