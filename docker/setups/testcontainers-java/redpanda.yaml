# From the test. It names neither a data directory nor an address for other nodes.
redpanda:
  admin: {address: 0.0.0.0, port: 9644}
  kafka_api:
    - {name: external, address: 0.0.0.0, port: 9092, authentication_method: none}
    - {name: internal, address: 0.0.0.0, port: 9093, authentication_method: none}
  advertised_kafka_api:
    - {name: external, address: localhost, port: 19092}
    - {name: internal, address: 127.0.0.1, port: 9093}
schema_registry:
  schema_registry_api:
    - {name: main, address: 0.0.0.0, port: 8081, authentication_method: none}
schema_registry_client:
  brokers:
    - {address: localhost, port: 9093}
pandaproxy:
  pandaproxy_api:
    - {name: proxy-internal, address: 0.0.0.0, port: 8082}
