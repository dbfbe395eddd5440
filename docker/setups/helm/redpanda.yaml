config_file: /etc/redpanda/redpanda.yaml
redpanda:
  empty_seed_starts_cluster: false
  crash_loop_limit: 5
  seed_servers:
    - host: {address: redpanda-0.redpanda.test., port: 33145}
    - host: {address: redpanda-1.redpanda.test., port: 33145}
    - host: {address: redpanda-2.redpanda.test., port: 33145}
  rpc_server: {address: 0.0.0.0, port: 33145}
  rpc_server_tls: &tls
    enabled: true
    require_client_auth: false
    cert_file: /etc/tls/certs/default/tls.crt
    key_file: /etc/tls/certs/default/tls.key
    truststore_file: /etc/tls/certs/default/ca.crt
  kafka_api:
    - {name: internal, address: 0.0.0.0, port: 9093}
    - {name: default, address: 0.0.0.0, port: 9094}
  kafka_api_tls:
    - {<<: *tls, name: internal}
    - {<<: *tls, name: default}
  admin:
    - {name: internal, address: 0.0.0.0, port: 9644}
    - {name: default, address: 0.0.0.0, port: 9645}
  admin_api_tls:
    - {<<: *tls, name: internal}
    - {<<: *tls, name: default}
pandaproxy:
  pandaproxy_api:
    - {name: internal, address: 0.0.0.0, port: 8082}
  pandaproxy_api_tls:
    - {<<: *tls, name: internal}
schema_registry:
  schema_registry_api:
    - {name: internal, address: 0.0.0.0, port: 8081}
  schema_registry_api_tls:
    - {<<: *tls, name: internal}
rpk:
  additional_start_flags: [--default-log-level=info, --memory=2048M, --reserve-memory=205M, --smp=1]
  tune_aio_events: true
  admin_api:
    addresses: ["redpanda-0.redpanda.test.:9644", "redpanda-1.redpanda.test.:9644", "redpanda-2.redpanda.test.:9644"]
    tls: {ca_file: /etc/tls/certs/default/ca.crt}
  kafka_api:
    brokers: ["redpanda-0.redpanda.test.:9093", "redpanda-1.redpanda.test.:9093", "redpanda-2.redpanda.test.:9093"]
    tls: {ca_file: /etc/tls/certs/default/ca.crt}
  schema_registry:
    addresses: ["redpanda-0.redpanda.test.:8081", "redpanda-1.redpanda.test.:8081", "redpanda-2.redpanda.test.:8081"]
    tls: {ca_file: /etc/tls/certs/default/ca.crt}
