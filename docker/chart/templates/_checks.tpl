{{/* Refuses values that cannot work together, or would be ignored. Each check prints a line for each problem. */}}
{{- define "katomic.check" -}}
  {{- $problems := "" }}
  {{- range list "Unused" "Security" "Network" "Store" "Pod" "Settings" "Upgrade" }}
    {{- $problems = print $problems (include (print "katomic.check" .) $) }}
  {{- end }}
  {{- with $problems }}{{ fail (regexReplaceAll "\n *" . "\n- ") }}{{ end }}
{{- end }}

{{- define "katomic.checkUnused" }}
  {{- range $section, $keys := dict
    "tls" (list "existingSecret" "requireClientCertificate")
    "auth" (list "existingSecret" "superusers")
    "external" (list "domain" "addresses" "port")
    "racks" (list "podLabel")
    "networkPolicy" (list "admin" "external")
  }}
    {{- range $keys }}
      {{- if and (index $.Values $section .) (not (index $.Values $section "enabled")) }}
        {{ $section }}.{{ . }} has no effect without {{ $section }}.enabled=true
      {{- end }}
    {{- end }}
  {{- end }}
  {{- if and .Release.IsInstall .Values.restore.flags (not .Values.restore.enabled) }}
    restore.flags has no effect without restore.enabled=true
  {{- end }}
{{- end }}

{{- define "katomic.checkSecurity" }}
  {{- $open := get (include "katomic.givenSettings" . | fromYaml) "katomic.unsecured.ports" }}
  {{- with .Values }}
    {{- if and .tls.enabled (not .tls.existingSecret) }}
      tls.enabled needs tls.existingSecret, a Secret with tls.crt, tls.key and ca.crt
    {{- end }}
    {{- if and .auth.enabled (not .auth.existingSecret) }}
      auth.enabled needs auth.existingSecret, a Secret with the key {{ .auth.passwordKey }}
    {{- end }}
    {{- if and .auth.enabled (not (and .tls.enabled (eq .tls.peers "require"))) (not (contains "rpc" $open)) }}
      auth.enabled needs tls.enabled with tls.peers=require, or anyone could act as a node. If the network
      {{- " " }}protects the peer port, set settings.katomic.unsecured.ports=rpc
    {{- end }}
    {{- if and .external.enabled (not (or .auth.enabled .tls.requireClientCertificate .external.allowAnonymous)) }}
      external.enabled needs auth.enabled, tls.requireClientCertificate or external.allowAnonymous
    {{- end }}
  {{- end }}
{{- end }}

{{- define "katomic.checkNetwork" }}
  {{- $ports := include "katomic.ports" . | fromYaml }}
  {{- if ne (len $ports) (values $ports | uniq | len) }}
    schemaRegistry.port and httpProxy.port must differ from all other ports: {{ toJson $ports }}
  {{- end }}
  {{- with .Values }}
    {{- if .external.enabled }}
      {{- $hosts := .external.addresses | default list }}
      {{- $isNodePort := eq .external.type "NodePort" }}
      {{- if eq (empty .external.domain) (empty $hosts) }}
        external.enabled needs either external.domain or external.addresses
      {{- else if and $hosts (lt (len $hosts) (int .replicas)) (not (and $isNodePort (eq (len $hosts) 1))) }}
        external.addresses needs a host for each of the {{ .replicas }} pods
      {{- else if and (not $isNodePort) (ne (len $hosts) (uniq $hosts | len)) }}
        external.addresses needs another host for each load balancer
      {{- end }}
      {{- if and $isNodePort .external.loadBalancerSourceRanges }}
        external.loadBalancerSourceRanges does not protect a NodePort
      {{- end }}
      {{- $isAnonymous := not (or .auth.enabled .tls.requireClientCertificate) }}
      {{- if and .networkPolicy.enabled (not .networkPolicy.external) (or $isAnonymous .external.loadBalancerSourceRanges) }}
        every pod could reach the external port, past networkPolicy.clients and external.loadBalancerSourceRanges.
        {{- " " }}Name its sources in networkPolicy.external, such as [{ipBlock: {cidr: 192.0.2.0/24}}]
      {{- end }}
    {{- else if .networkPolicy.external }}
      networkPolicy.external has no effect without external.enabled=true
    {{- end }}
    {{- if and .networkPolicy.enabled .monitoring.podMonitor (not .networkPolicy.admin) }}
      monitoring.podMonitor needs Prometheus in networkPolicy.admin
    {{- end }}
  {{- end }}
{{- end }}

{{- define "katomic.checkStore" }}
  {{- $store := include "katomic.store" . | fromYaml }}
  {{- $config := include "katomic.tiered" . | fromYaml }}
  {{- $keys := (.Values.storage.tiered).credentialsSecretRef }}
  {{- range $name, $_ := pick $config "cloud_storage_access_key" "cloud_storage_secret_key" "cloud_storage_azure_shared_key" }}
    {{ $name }} would show in the pods' arguments: use storage.tiered.credentialsSecretRef
  {{- end }}
  {{- range $value, $property := dict "endpoint" "api_endpoint" "region" "region" "credentialsSource" "credentials_source" }}
    {{- if and (get $.Values.store $value) (get $config (print "cloud_storage_" $property)) }}
      give only one of store.{{ $value }} and cloud_storage_{{ $property }}
    {{- end }}
  {{- end }}
  {{- with .Values.store }}
    {{- $isBucket := contains "://" (get $store "url") }}
    {{- $needsKeys := eq (get $store "credentials.source") "environment" }}
    {{- $mayUseExtraEnv := has "environment" (list .credentialsSource $config.cloud_storage_credentials_source) }}
    {{- if and (or $.Values.backup.enabled $.Values.restore.enabled) (not $store.url) }}
      a backup or a restore needs store.url or store.existingClaim
    {{- end }}
    {{- if and $isBucket .existingClaim }}
      give only one of store.url and store.existingClaim
    {{- else if and .existingSecret $keys }}
      give only one of store.existingSecret and storage.tiered.credentialsSecretRef
    {{- else if and (not $isBucket) (or (omit $store "url") .existingSecret $keys) }}
      the store's endpoint, region and credentials need store.url, or a bucket or container in storage.tiered.config
    {{- else if and $isBucket (eq (empty (or .existingSecret $keys)) $needsKeys) (not $mayUseExtraEnv) }}
      the store needs either store.existingSecret or store.credentialsSource.
      {{- " " }}In storage.tiered, they are credentialsSecretRef and config.cloud_storage_credentials_source
    {{- else if and ($keys).accessKey (hasPrefix "az:" (get $store "url")) }}
      Azure has no accessKey: its shared key is credentialsSecretRef.secretKey
    {{- end }}
  {{- end }}
  {{- if and .Values.backup.enabled (regexMatch "^0+ *[a-zA-Z]*$" (toString .Values.backup.retention)) }}
    a backup.retention of 0 turns the backup off; -1 keeps it for ever
  {{- end }}
{{- end }}

{{- define "katomic.checkPod" }}
  {{- with .Values.racks }}
    {{- $copies := semverCompare ">=1.35.0-0" $.Capabilities.KubeVersion.Version }}
    {{- $isCopied := and $copies (list "topology.kubernetes.io/zone" "topology.kubernetes.io/region" | has .topologyKey) }}
    {{- if and .enabled (not .podLabel) (not $isCopied) }}
      Kubernetes {{ $.Capabilities.KubeVersion.Version }} does not copy {{ .topologyKey }} from a node to its pods.
      {{- " " }}Have a webhook or the feature gate PodTopologyLabelsAdmission do that, and set racks.podLabel
    {{- end }}
  {{- end }}
  {{- if hasKey (.Values.podLabels | default dict) "app.kubernetes.io/name" }}
    podLabels cannot change app.kubernetes.io/name, which selects the pods
  {{- end }}
  {{- $own := list "KATOMIC_NODE_ID" "KATOMIC_ADMIN_ADDR" "KATOMIC_ADVERTISE_KAFKA_ADDR" }}
  {{- range include "katomic.variables" . | fromYamlArray }}{{ $own = append $own .name }}{{ end }}
  {{- range .Values.extraEnv }}
    {{- if has .name $own }}
      extraEnv cannot have {{ .name }}, which the chart decides
    {{- end }}
  {{- end }}
{{- end }}

{{/* The node checks the settings themselves. These would part it from its volume, its Services or its probes. */}}
{{- define "katomic.checkSettings" }}
  {{- $own := include "katomic.ownSettings" . | fromYaml }}
  {{- $instead := dict
    "log.dirs?|data_directory" "storage"
    "(node|broker).id|seed_servers|controller.quorum.(voters|bootstrap.servers)" "replicas"
    "(advertised.)?(listeners|kafka_api)" "external"
    "katomic.(registry|http.proxy).addr" "schemaRegistry and httpProxy"
    "enable_sasl|superusers|katomic.rpc.tls" "tls and auth"
    "(listener.name.admin.)?ssl.client.auth" "tls.requireClientCertificate"
  }}
  {{- range $name, $value := include "katomic.givenSettings" . | fromYaml }}
    {{- if hasKey $own $name }}
      settings cannot have {{ $name }}, which other values set to {{ get $own $name }}
    {{- else if and (eq $name "listener.security.protocol.map") (ne $value "PLAINTEXT") }}
      {{- /* A node may ask for PLAINTEXT before it drops its logins. */}}
      settings cannot have {{ $name }}: use tls and auth
    {{- end }}
    {{- range $names, $values := $instead }}
      {{- if regexMatch (printf "^(redpanda.)?(%s)$" $names) $name }}
        settings cannot have {{ $name }}: use {{ $values }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}

{{/* `helm template` sees no running cluster, and passes these. */}}
{{- define "katomic.checkUpgrade" }}
  {{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "katomic.name" .) }}
    {{- if and $.Values.restore.enabled .spec.replicas }}
      restore.enabled would stop this cluster: restore into a new release
    {{- end }}
    {{- $steps := dict "off" 0 "accept" 1 "use" 2 "require" 3 }}
    {{- $flag := "--set=katomic.rpc.tls=" }}
    {{- $from := toJson .spec.template | regexFind (print $flag "[a-z]+") | trimPrefix $flag | default "off" }}
    {{- $to := and $.Values.tls.enabled $.Values.tls.peers | default "off" }}
    {{- $distance := sub (get $steps $from) (get $steps $to) }}
    {{- if and (gt (int .status.readyReplicas) 1) (or (gt $distance 1) (lt $distance -1)) }}
      nodes cannot reach each other while their TLS goes from {{ $from }} to {{ $to }}. Take one step with each
      {{- " " }}upgrade: no TLS, tls.peers=accept, use, require
    {{- end }}
  {{- end }}
{{- end }}
