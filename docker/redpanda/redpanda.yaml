# The defaults of the image. The flags of `redpanda start` override them, and a mounted file replaces them.
redpanda:
  data_directory: /var/lib/redpanda/data
  developer_mode: true
  seed_servers: []
  kafka_api:
    - address: 0.0.0.0
      port: 9092
  advertised_kafka_api:
    - address: 127.0.0.1
      port: 9092
  admin:
    - address: 0.0.0.0
      port: 9644
  rpc_server:
    address: 0.0.0.0
    port: 33145
# Without addresses, these open 8081 and 8082 only on a development node without security.
schema_registry: {}
pandaproxy: {}
