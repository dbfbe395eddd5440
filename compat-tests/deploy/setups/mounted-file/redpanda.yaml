redpanda:
  data_directory: /var/lib/redpanda/data
  node_id: 7
  rack: east
  seed_servers: []
  rpc_server: {address: 0.0.0.0, port: 33145}
  advertised_rpc_api: {address: broker, port: 33145}
  kafka_api:
    - {name: internal, address: 0.0.0.0, port: 9093}
    - {name: external, address: 0.0.0.0, port: 19092}
  advertised_kafka_api:
    - {name: internal, address: broker, port: 9093}
    - {name: external, address: localhost, port: 19092}
  admin:
    - {address: 0.0.0.0, port: 9645}
rpk:
  overprovisioned: true
  coredump_dir: /var/lib/redpanda/coredump
