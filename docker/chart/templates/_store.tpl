{{/* The store is given by `store`, or by `storage.tiered` as in Redpanda's chart. */}}

{{/* The properties of storage.tiered.config that have a value, as texts. */}}
{{- define "katomic.tiered" -}}
  {{- $config := include "katomic.texts" (.Values.storage.tiered).config | fromYaml }}
  {{- range $name, $value := $config }}{{ if not $value }}{{ $_ := unset $config $name }}{{ end }}{{ end }}
  {{- toYaml $config }}
{{- end }}

{{/* Those that a restore needs too, with their names in "katomic.store". The others go to the nodes unchanged. */}}
{{- define "katomic.tieredNames" -}}
cloud_storage_api_endpoint: endpoint
cloud_storage_azure_managed_identity_id: azure.managed.identity.id
cloud_storage_azure_storage_account: azure.storage.account
cloud_storage_credentials_source: credentials.source
cloud_storage_region: region
cloud_storage_trust_file: trust.file
cloud_storage_url_style: addressing
{{- end }}

{{/* The store's settings, without their prefix. */}}
{{- define "katomic.store" -}}
  {{- $store := dict }}
  {{- $config := include "katomic.tiered" . | fromYaml }}
  {{- range $property, $name := include "katomic.tieredNames" . | fromYaml }}
    {{- with get $config $property }}{{ $_ := set $store $name . }}{{ end }}
  {{- end }}
  {{- with $config.cloud_storage_bucket }}{{ $_ := set $store "url" (print "s3://" .) }}{{ end }}
  {{- with $config.cloud_storage_azure_container }}{{ $_ := set $store "url" (print "az://" .) }}{{ end }}
  {{- with .Values.store }}
    {{- range $name, $value := dict "url" .url "endpoint" .endpoint "region" .region "credentials.source" .credentialsSource }}
      {{- if $value }}{{ $_ := set $store $name $value }}{{ end }}
    {{- end }}
  {{- end }}
  {{- /* Keys come from Secrets, as variables. */}}
  {{- if has (get $store "credentials.source") (list "" "config_file") }}
    {{- $_ := unset $store "credentials.source" }}
    {{- if $store.url }}{{ $_ := set $store "credentials.source" "environment" }}{{ end }}
  {{- end }}
  {{- if and .Values.store.existingClaim (not $store.url) }}{{ $_ := set $store "url" "/mnt/store" }}{{ end }}
  {{- toYaml $store }}
{{- end }}

{{/* The same as flags of `katomic restore`, whose endpoint includes the scheme and the port. */}}
{{- define "katomic.storeFlags" -}}
  {{- $store := include "katomic.store" . | fromYaml }}
  {{- $config := include "katomic.tiered" . | fromYaml }}
  {{- with $endpoint := $store.endpoint }}
    {{- if not (contains "://" .) }}
      {{- $endpoint = print (eq (get $config "cloud_storage_disable_tls") "true" | ternary "http://" "https://") . }}
    {{- end }}
    {{- with $config.cloud_storage_api_endpoint_port }}
      {{- $endpoint = regexReplaceAll `^(\w+://(?:[^/:]+|\[.*\]))(/.*)?$` $endpoint (printf "${1}:%s${2}" .) }}
    {{- end }}
    {{- $_ := set $store "endpoint" $endpoint }}
  {{- end }}
  {{- /* A node only warns of these, and the command refuses them. */}}
  {{- if hasPrefix "az:" (get $store "url") }}{{ $store = omit $store "region" "addressing" }}{{ end }}
  {{- if eq (get $store "credentials.source") "gcp_instance_metadata" }}{{ $store = omit $store "addressing" }}{{ end }}
  {{- range $name, $value := $store }}
    {{- $flag := get (dict "url" "from" "addressing" "url-style") $name | default (replace "." "-" $name) }}
- {{ include "katomic.literal" (printf "--%s=%s" $flag $value) }}
  {{- end }}
{{- end }}

{{/* The variables with the keys of storage.tiered.credentialsSecretRef. */}}
{{- define "katomic.storeVariables" -}}
  {{- $isAzure := hasPrefix "az:" (get (include "katomic.store" . | fromYaml) "url") }}
  {{- $names := dict "accessKey" "AWS_ACCESS_KEY_ID" "secretKey" (ternary "AZURE_STORAGE_KEY" "AWS_SECRET_ACCESS_KEY" $isAzure) }}
  {{- range $kind, $secret := (.Values.storage.tiered).credentialsSecretRef }}
- {name: {{ get $names $kind }}, valueFrom: {secretKeyRef: {{ pick $secret "name" "key" | toJson }}}}
  {{- end }}
{{- end }}

{{/* AKS gives a workload identity only to pods with this label. */}}
{{- define "katomic.podLabels" -}}
  {{- $labels := deepCopy (.Values.podLabels | default dict) }}
  {{- if eq (get (include "katomic.store" . | fromYaml) "credentials.source") "azure_aks_oidc_federation" }}
    {{- $_ := set $labels "azure.workload.identity/use" "true" }}
  {{- end }}
  {{- include "katomic.texts" $labels }}
{{- end }}
