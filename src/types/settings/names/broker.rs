//! The broker settings of Kafka 3 and Kafka 4, and Redpanda's node and cluster properties, that are not settings of
//! Katomic under the same name. Kafka's names have dots, and Redpanda's underscores.

use super::Meaning::{Alias, Flag, Holds, InSeconds, Needs, NeedsInProduction, Prefers, Security};
use super::{OFF, Row};

const NO_LAG: &str = "a segment is uploaded as soon as it is closed";
const NO_PLUGINS: &str = "Katomic loads no Java classes";
const NO_VALIDATION: &str = "records are not validated against the schema registry";
const NO_CLIENT: &str = "the schema registry and the HTTP proxy have no client and no shared login";

/// What each of those names means.
pub(crate) const BROKER_NAMES: &[Row] = &[
    // Other names for settings.
    ("auto_create_topics_enabled", Alias("auto.create.topics.enable")),
    ("default_topic_partitions", Alias("num.partitions")),
    ("delete_topic_enable", Alias("delete.topic.enable")),
    ("kafka_nodelete_topics", Alias("katomic.delete.topic.protected")),
    ("schema_registry_enable_authorization", Alias("katomic.registry.authorization")),
    ("advertised_pandaproxy_api", Alias("katomic.http.proxy.advertised.addr")),
    ("log_retention_ms delete_retention_ms", Alias("log.retention.ms")),
    ("retention_bytes", Alias("log.retention.bytes")),
    ("log_cleanup_policy", Alias("log.cleanup.policy")),
    ("log_compression_type", Alias("compression.type")),
    ("log_segment_size", Alias("log.segment.bytes")),
    ("log_segment_ms", Alias("log.roll.ms")),
    ("log_message_timestamp_type", Alias("log.message.timestamp.type")),
    ("log_message_timestamp_after_max_ms", Alias("log.message.timestamp.after.max.ms")),
    ("log_message_timestamp_before_max_ms", Alias("log.message.timestamp.before.max.ms")),
    ("tombstone_retention_ms", Alias("log.cleaner.delete.retention.ms")),
    ("min_cleanable_dirty_ratio", Alias("log.cleaner.min.cleanable.ratio")),
    ("min_compaction_lag_ms", Alias("log.cleaner.min.compaction.lag.ms")),
    ("max_compaction_lag_ms", Alias("log.cleaner.max.compaction.lag.ms")),
    ("log_compaction_interval_ms", Alias("log.cleaner.backoff.ms")),
    ("kafka_batch_max_bytes", Alias("message.max.bytes")),
    ("transaction_max_timeout_ms", Alias("transaction.max.timeout.ms")),
    ("transactional_id_expiration_ms", Alias("transactional.id.expiration.ms")),
    ("group_initial_rebalance_delay", Alias("group.initial.rebalance.delay.ms")),
    ("group_min_session_timeout_ms", Alias("group.min.session.timeout.ms")),
    ("group_max_session_timeout_ms", Alias("group.max.session.timeout.ms")),
    ("group_offset_retention_sec", InSeconds("offsets.retention.minutes")),
    ("storage_min_free_bytes", Alias("katomic.disk.free.bytes.min")),
    ("raft_learner_recovery_rate", Alias("katomic.recovery.bytes.per.second")),
    ("kafka_throughput_limit_node_out_bps", Alias("katomic.network.out.bytes.per.second")),
    ("kafka_connections_max", Alias("max.connections")),
    ("kafka_connections_max_per_ip", Alias("max.connections.per.ip")),
    ("kafka_connection_rate_limit", Alias("max.connection.creation.rate")),
    ("cloud_storage_enabled", Alias("remote.log.storage.system.enable")),
    ("cloud_storage_bucket", Alias("katomic.store.bucket")),
    ("cloud_storage_region", Alias("katomic.store.region")),
    ("cloud_storage_api_endpoint", Alias("katomic.store.endpoint")),
    ("cloud_storage_api_endpoint_port", Alias("katomic.store.port")),
    ("cloud_storage_disable_tls", Alias("katomic.store.tls.disable")),
    ("cloud_storage_trust_file", Alias("katomic.store.trust.file")),
    ("cloud_storage_url_style", Alias("katomic.store.addressing")),
    ("cloud_storage_credentials_source", Alias("katomic.store.credentials.source")),
    ("cloud_storage_access_key", Alias("katomic.store.access.key")),
    ("cloud_storage_secret_key", Alias("katomic.store.secret.key")),
    ("cloud_storage_azure_storage_account", Alias("katomic.store.azure.storage.account")),
    ("cloud_storage_azure_container", Alias("katomic.store.azure.container")),
    ("cloud_storage_azure_shared_key", Alias("katomic.store.azure.shared.key")),
    ("cloud_storage_azure_managed_identity_id", Alias("katomic.store.azure.managed.identity.id")),
    ("cloud_storage_cache_size", Alias("katomic.store.cache.bytes")),
    ("cloud_storage_enable_remote_write", Alias("katomic.default.remote.write")),
    ("default_redpanda_storage_mode", Alias("katomic.default.storage.mode")),
    ("retention_local_target_ms_default", Alias("log.local.retention.ms")),
    ("retention_local_target_bytes_default", Alias("log.local.retention.bytes")),
    // The node's identity and addresses.
    ("node.id broker.id node_id", Flag("--node-id")),
    ("broker.rack rack", Flag("--rack")),
    ("log.dirs log.dir data_directory", Flag("--data-dir")),
    ("listeners kafka_api", Flag("--kafka-addr")),
    ("advertised.listeners advertised_kafka_api", Flag("--advertise-kafka-addr")),
    ("controller.listener.names rpc_server", Flag("--rpc-addr")),
    ("advertised_rpc_api", Flag("--advertise-rpc-addr")),
    ("admin", Flag("--admin-addr")),
    ("controller.quorum.voters controller.quorum.bootstrap.servers seed_servers", Flag("--seeds")),
    ("process.roles", Needs("broker,controller controller,broker broker", "every node is broker and controller")),
    (
        "zookeeper.connect",
        Needs("", "nodes find each other through --seeds, and not through ZooKeeper; a single node takes --seeds="),
    ),
    ("empty_seed_starts_cluster", Holds("a node without seeds starts a cluster; with false it refuses to start")),
    // What decides which data is kept or served.
    ("log.cleaner.enable", Needs("true", "compacted topics are always compacted")),
    ("log_disable_housekeeping_for_tests", Needs(OFF, "retention and compaction cannot be turned off")),
    ("kafka_noproduce_topics cordoned.log.dirs", Needs("", "writes are restricted with ACLs only")),
    ("storage_ignore_timestamps_in_future_sec", Needs("", "a timestamp in the future delays retention")),
    (
        "retention_local_strict retention_local_target_capacity_bytes",
        NeedsInProduction(OFF, "only log.retention.ms and log.retention.bytes delete records"),
    ),
    ("storage_strict_data_init", Needs(OFF, "a node starts in an empty data directory")),
    ("recovery_mode_enabled", Needs(OFF, "there is no recovery mode; see `katomic check`")),
    ("node_id_overrides", Needs("", "a data directory keeps its node id")),
    ("iceberg_enabled", Needs(OFF, "topics are not written to Iceberg tables")),
    ("enable_shadow_linking", Needs(OFF, "`katomic link` copies from another cluster")),
    (
        "enable_schema_id_validation confluent.key.schema.validation confluent.value.schema.validation",
        Needs(OFF, NO_VALIDATION),
    ),
    (
        "create.topic.policy.class.name alter.config.policy.class.name client.quota.callback.class config.providers*
         security.providers ssl.engine.factory.class",
        Needs("", NO_PLUGINS),
    ),
    // Tiered storage.
    ("confluent.tier.enable", NeedsInProduction(OFF, "remote.log.storage.system.enable turns tiered storage on")),
    (
        "cloud_storage_azure_hierarchical_namespace_enabled cloud_storage_azure_adls_*",
        Holds("the Blob endpoint serves accounts with and without a hierarchical namespace"),
    ),
    (
        "cloud_storage_backend",
        Needs(
            "aws azure google_s3_compat minio oracle_s3_compat linode_s3_compat unknown",
            "the kind of store follows from its other settings",
        ),
    ),
    (
        "remote.log.storage.manager.class.* rsm.config.*",
        Needs("", "Katomic loads no Java classes, and katomic.store.url names the store"),
    ),
    (
        "cloud_topics_enabled",
        Needs(OFF, "there are no cloud topics: every record is written to the nodes' disks first"),
    ),
    ("cloud_storage_attempt_cluster_restore_on_bootstrap", Needs(OFF, "a cluster is restored with `katomic restore`")),
    ("cloud_storage_credentials_host", Needs("", "each source of credentials is asked at its usual address")),
    ("cloud_storage_crl_file", Needs("", "the store's certificate is not checked against a revocation list")),
    ("cloud_storage_enable_segment_uploads", Needs("true", "remote.log.copy.disable stops the uploads of a topic")),
    ("log.remote.copy.lag.ms", Prefers("0", NO_LAG)),
    ("log.remote.copy.lag.bytes", Prefers("-1 0", NO_LAG)),
    (
        "cloud_storage_segment_max_upload_interval_sec",
        Prefers("", "segment.ms closes segments for upload, and only the backup uploads newer records"),
    ),
    ("cloud_storage_cache_directory", Prefers("", "the cache is in the data directory")),
    ("cloud_storage_cache_size_percent", Prefers("", "katomic.store.cache.bytes limits the cache")),
    ("cloud_storage_cluster_name", Prefers("", "a cluster's objects are stored under its id")),
    (
        "remote.log.manager.fetch.max.bytes.per.second",
        Prefers("9223372036854775807", "reads from the store are limited with client quotas"),
    ),
    (
        "cloud_storage_max_throughput_per_shard cloud_storage_throughput_limit_percent",
        Prefers("", "remote.log.manager.copy.max.bytes.per.second limits uploads, and client quotas limit reads"),
    ),
    (
        "cloud_storage_enable_scrubbing cloud_storage_inventory_based_scrub_enabled",
        Prefers(OFF, "objects are checked when they are read, and by `katomic backup verify`"),
    ),
    ("cloud_storage_enable_remote_read", Holds("archived records can always be read")),
    (
        "cloud_storage_enable_remote_allow_gaps",
        Holds("a segment leaves the disk only after it is archived, so there are no gaps"),
    ),
    ("cloud_storage_enable_compacted_topic_reupload", Holds("compacted topics are not tiered")),
    (
        "initial_retention_local_* follower.fetch.last.tiered.offset.enable",
        Holds("a new node copies no archived segment of a tiered topic"),
    ),
    (
        "retention_local_* space_management_* disk_reservation_percent",
        Holds("archived segments of tiered topics leave a disk early once it is 80 % full"),
    ),
    (
        "remote.log.metadata.* rlmm.config.* enable_cluster_metadata_upload_loop cloud_storage_cluster_metadata_*",
        Holds("the Raft log lists the archived segments, and the backup has that log"),
    ),
    (
        "cloud_storage_* cloud_io_* remote.log.* remote.fetch.max.wait.ms remote.list.offsets.request.timeout.ms
         default_redpanda_storage_mode_tiered_impl kafka_enable_describe_log_dirs_remote_storage",
        Holds("it tunes the internals of Kafka's or Redpanda's tiered storage"),
    ),
    // Security.
    ("fips_mode enable.fips", Needs(OFF, "Katomic has no FIPS mode")),
    (
        "audit_enabled confluent.security.event.logger.enable",
        NeedsInProduction(OFF, "there is no audit topic; the node's log has failed logins and denials"),
    ),
    (
        "http_authentication",
        NeedsInProduction("BASIC", "the admin port takes passwords and certificates, but no tokens"),
    ),
    ("ssl.protocol", Needs("TLS SSL Default TLSv1.2 TLSv1.3", "ssl.enabled.protocols chooses among TLS 1.2 and 1.3")),
    ("ssl.endpoint.identification.algorithm", Holds("nodes recognise each other by katomic.rpc.principals")),
    ("ssl.allow.dn.changes ssl.allow.san.changes", Holds("a changed certificate file is used if it is valid")),
    (
        "ssl.keymanager.algorithm ssl.trustmanager.algorithm",
        Needs("SunX509 NewSunX509 PKIX SunPKIX X509 IbmX509", NO_PLUGINS),
    ),
    ("ssl.provider", Needs("SunJSSE Conscrypt", NO_PLUGINS)),
    ("ssl.secure.random.implementation", Holds("random numbers come from a generator that the system seeds")),
    ("tls_enable_renegotiation", Prefers(OFF, "a TLS connection is never renegotiated")),
    (
        "principal.builder.class",
        Needs("org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder", NO_PLUGINS),
    ),
    (
        "sasl.server.callback.handler.class sasl.oauthbearer.jwt.validator.class",
        Needs(
            "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler \
             org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerValidatorCallbackHandler \
             org.apache.kafka.common.security.oauthbearer.BrokerJwtValidator \
             org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator \
             org.apache.kafka.common.security.plain.internals.PlainServerCallbackHandler \
             org.apache.kafka.common.security.scram.internals.ScramServerCallbackHandler",
            NO_PLUGINS,
        ),
    ),
    (
        "sasl.mechanism* sasl.client.* sasl.login.* sasl.oauthbearer.assertion.* sasl.oauthbearer.client.*
         sasl.oauthbearer.jwt.retriever.class sasl.oauthbearer.scope sasl.oauthbearer.token.endpoint.url",
        Holds("it says how Kafka logs in as a client, and nodes use certificates instead"),
    ),
    ("sasl.oauthbearer.scope.claim.name", Holds("as in Kafka, a token's scope gives no rights")),
    ("sasl.oauthbearer.jwks.endpoint.retry.*", Holds("a failed fetch of keys is repeated after 5 s")),
    ("sasl.server.max.receive.size", Prefers("524288", "a request before the login may have 512 KiB")),
    ("sasl.kerberos.* sasl_kerberos_*", Prefers("", "there is no Kerberos, so its clients cannot log in")),
    ("confluent.authorizer.access.rule.providers", Needs("ACL KRAFT_ACL ZK_ACL", "there are ACLs, but no roles")),
    ("ldap.*", Prefers("", "there is no LDAP, so its users cannot log in")),
    ("delegation.token.secret.key delegation.token.master.key", Prefers("", "there are no delegation tokens")),
    ("oidc_group_claim_path nested_group_behavior", Prefers("$.groups none", "ACLs name users, and not groups")),
    ("oidc_http_proxy_*", Needs("", "the variable HTTPS_PROXY names the proxy for the token issuer")),
    (
        "max.connections.per.ip.overrides kafka_connections_max_overrides kafka_connection_rate_limit_overrides",
        Needs("", "the limits on connections are the same for all addresses; use a firewall for single ones"),
    ),
    (
        "port host.name advertised.port advertised.host.name",
        Prefers("", "as in Kafka 3 and later, only listeners and advertised.listeners give the addresses"),
    ),
    (
        "audit_enabled_event_types audit_excluded_* audit_failure_policy audit_log_* audit_queue_* audit_client_*
         audit_use_rpc",
        Holds("it applies only to audit logging, which is off"),
    ),
    (
        "admin_api_require_auth admin_api_tls enable_sasl kafka_api_tls kafka_enable_authorization
         kafka_mtls_principal_mapping_rules kafka_sasl_max_reauth_ms oidc_discovery_url rpc_server_tls sasl_mechanisms
         superusers tls_min_version http_auth* kafka_connection* kafka_mtls* kafka_sasl* oidc_* sasl_* tls_* ssl.*
         sasl.* listener.name.*",
        Security,
    ),
    // What is not provided, but puts no data at risk.
    ("pandaproxy_client* schema_registry_client*", Prefers("", NO_CLIENT)),
    ("schema_registry_always_normalize", Prefers(OFF, "set `normalize` with the registry's PUT /config")),
    ("schema_registry_enable_qualified_subjects", Prefers("true", "the schema registry always has contexts")),
    ("kafka_schema_id_*", Prefers("", NO_VALIDATION)),
    ("pandaproxy* schema_registry* pp_sr_*", Prefers("", "the HTTP listeners have no such setting")),
    ("admin_further_listeners", Prefers("", "a node has one admin port, the first of Redpanda's `admin` list")),
    ("data_transforms_enabled", Prefers(OFF, "Katomic runs no data transforms")),
    ("enable_idempotence enable_transactions", Prefers("true", "idempotence and transactions are always available")),
    ("transaction.two.phase.commit.enable", Prefers(OFF, "transactions cannot be prepared for an outside coordinator")),
    (
        "socket.request.max.bytes kafka_request_max_bytes kafka_max_message_size_upper_limit_bytes",
        Prefers("104857600", "a request may have 100 MiB"),
    ),
    (
        "fetch.max.bytes fetch_max_bytes kafka_max_bytes_per_fetch",
        Prefers("57671680 67108864", "a fetch returns 55 MiB at most, or one larger batch"),
    ),
    ("max.decompressed.message.bytes", Prefers("2147483639", "a batch may have 256 MiB once it is decompressed")),
    (
        "kafka_throughput_limit_* kafka_throughput_control target_quota_byte_rate target_fetch_quota_byte_rate
         kafka_client_group_* kafka_admin_topic_api_rate quota.consumer.default quota.producer.default",
        Prefers("", "rates are limited with client quotas"),
    ),
    (
        "leader.replication.throttled.rate follower.replication.throttled.rate",
        Prefers("", "katomic.recovery.bytes.per.second limits the traffic of nodes that catch up"),
    ),
    ("kafka_topics_max", Prefers("", "a cluster may have 200,000 partitions")),
    ("minimum_topic_replications", Prefers("1", "every node stores every topic, however few nodes there are")),
    ("cluster_id cluster.id", Prefers("", "a cluster chooses its own id")),
    ("disable_metrics disable_public_metrics", Prefers(OFF, "metrics are always served")),
    (
        "metric.reporters kafka.metrics.* auto.include.jmx.reporter confluent.metrics.* cruise.control.metrics.*
         external.kafka.statsd.* kafka.csv.metrics.* kafka.graphite.metrics.* prometheus.metrics.reporter.*",
        Prefers("", NO_PLUGINS),
    ),
    (
        "group.coordinator.rebalance.protocols group.consumer.assignors group.consumer.migration.policy
         group.coordinator.new.enable",
        Prefers("", "classic, consumer and share groups are always available, with the built-in assignors"),
    ),
    // Share groups.
    ("group.share.enable", Prefers("true", "share groups are always available")),
    (
        "errors.deadletterqueue.auto.create.topics.enable",
        Prefers(OFF, "dead-letter topics are not created automatically"),
    ),
    (
        "group.share.assign* group.share.max.assignment.* group.share.min.assignment.*",
        Holds("every member of a share group gets every subscribed partition, at once"),
    ),
    (
        "share.coordinator.* share.fetch.* group.share.initialize.* group.share.persister.* group.share.dlq.manager.*",
        Holds("share groups are kept in the Raft log, and have no coordinator of their own"),
    ),
    (
        "group.share.* share.* errors.deadletterqueue.*",
        Prefers("", "there is no such broker setting; `katomic group config` changes the settings of a group"),
    ),
    // What already holds.
    (
        "default.replication.factor default_topic_replications internal_topic_replication_factor
         offsets.topic.replication.factor transaction.state.log.replication.factor id_allocator_replication
         transaction_coordinator_replication",
        Holds("every node stores every topic, offset and transaction"),
    ),
    (
        "log.flush.* write_caching_default raft_replica_max_* segment_appender_* transaction.state.log.min.isr
         offsets.commit.required.acks",
        Holds("a write is acknowledged once a majority of the nodes has it on disk"),
    ),
    (
        "unclean.leader.election.* eligible.leader.replicas.enable",
        Holds("a node that lacks acknowledged writes cannot be elected"),
    ),
    (
        "offsets.topic.* offsets.load.* transaction.state.log.* transaction_coordinator_* group_topic_partitions
         consumer_offsets_* unsafe_enable_consumer_offsets_delete_retention legacy_group_offset_retention_enabled",
        Holds("offsets and transactions are kept in the Raft log, and not in topics"),
    ),
    (
        "auto.leader.rebalance.enable leader.imbalance.* enable_leader_balancer leader_balancer_* core_balancing_*
         partition_autobalancing_* enable_rack_awareness enable_auto_rebalance_on_node_add
         kafka_enable_partition_reassignment",
        Holds("one node leads every partition, and every node has a replica"),
    ),
    ("controlled.shutdown.*", Holds("a node that is stopped hands over its leadership first")),
    (
        "transaction.partition.verification.enable kafka_produce_batch_validation",
        Holds("every produced batch is validated"),
    ),
    (
        "inter.broker.protocol.version log.message.format.version log.message.downconversion.enable features_auto_*
         unstable.* upgrade_override_checks",
        Holds("records are stored in format 2, and the nodes agree on their feature level themselves"),
    ),
    (
        "group.streams.* delegation.token.* zookeeper.* telemetry.*
         iceberg_* datalake_* data_transforms_* emergency_disable_data_transforms shadow_link_* max_in_flight_*
         enable_mpx_extensions virtual_cluster_* enable_usage usage_* debug_* cpu_profiler_* openssl_* coproc_*
         enable_coproc cloud_topics_*",
        Holds("it tunes a feature that Katomic does not have"),
    ),
    (
        "enable_metrics_reporter metrics_reporter_* confluent.license* confluent.support.* license_key organization
         node_uuid",
        Holds("Katomic reports to no vendor and needs no licence"),
    ),
    (
        "metrics.* aggregate_metrics enable_consumer_group_metrics enable_development_metrics enable_host_metrics
         consumer_group_lag_* kafka_handler_latency_all kafka_per_entity_quota_metrics topic_label_aggregation_limit
         storage_space_alert_*",
        Holds("Katomic has one set of metrics, and its alerts are Prometheus rules"),
    ),
    ("rpk rpk_path config_file", Holds("it is read by the rpk commands, and not by the node")),
    (
        "add.partitions.to.txn.* alter.log.dirs.* background.threads broker.heartbeat.interval.ms
         broker.session.timeout.ms broker.id.generation.enable reserved.broker.max.id connection.failed.*
         control.plane.listener.name controller.* early.start.listeners delete.records.purgatory.* fetch.purgatory.*
         producer.purgatory.* group.consumer.assign* group.consumer.max.assignment.* group.consumer.min.*
         group.consumer.regex.* group.coordinator.* initial.broker.registration.timeout.ms internal.metadata.*
         log.cleaner.dedupe.buffer.size log.cleaner.io.* log.cleaner.threads log.dir.failure.timeout.ms
         log.index.interval.bytes log.initial.task.delay.ms log.preallocate log.roll.jitter.*
         log.segment.delete.delay.ms max.request.partition.size.limit metadata.* num.io.threads num.network.threads
         num.recovery.threads.per.data.dir num.replica.* offsets.commit.timeout.ms offsets.retention.check.interval.ms
         password.encoder.* producer.id.expiration.check.interval.ms queued.max.requests quota.window.* replica.fetch.*
         replica.high.* replica.lag.* replica.socket.* replication.quota.* request.timeout.ms
         server.max.startup.time.ms socket.connection.* socket.listen.* socket.receive.* socket.send.*
         transaction.abort.* transaction.remove.* replica.alter.log.dirs.*",
        Holds("it tunes threads, buffers or timers that are internal to Kafka"),
    ),
    (
        "abort_* admin_api_doc_dir alive_timeout_ms append_chunk_size code_hugepages_enabled compacted_log_segment_size
         compaction_ctrl_* controller_* crash_loop_* dashboard_dir default_num_windows default_window_sec
         developer_mode disable_batch_cache disable_cluster_recovery_loop_for_tests election_timeout_ms
         enable_central_config enable_controller_log_rate_limiting enable_developmental_* enable_pid_file fetch_max_r*
         fetch_pid_* fetch_read* fetch_session_* group_new_member_join_timeout group_offset_retention_check_ms health_*
         id_allocator_* internal_rpc_* join_retry_timeout_ms kafka_fetch_* kafka_group_recovery_timeout_ms
         kafka_memory_* kafka_qdc_* kafka_rpc_* kafka_tcp_* kafka_throughput_controlled_api_keys
         kafka_throughput_replenish_threshold kvstore_* legacy_permit_* legacy_unsafe_* log_compaction_*
         log_segment_ms_m* log_segment_size_* lz4_* max_compacted_log_segment_size max_concurrent_producer_ids
         max_kafka_throttle_delay_ms max_transactions_per_coordinator members_backend_retry_ms memory_*
         metadata_dissemination_* node_isolation_* node_status_* partition_manager_* quota_manager_gc_sec raft_*
         readers_cache_* reclaim_* release_cache_on_segment_roll replicate_append_timeout_ms rpc_client_* rpc_server_*
         rps_limit_* sampled_memory_profile segment_fallocation_step storage_compaction_* storage_failure_*
         storage_ignore_cstore_hints storage_max_* storage_read_* storage_reserve_* storage_target_*
         topic_fds_per_partition topic_memory_per_partition topic_partitions_* tx_* use_* verbose_logging_* zstd_*",
        Holds("it tunes threads, buffers or timers that are internal to Redpanda"),
    ),
    // The rest of Confluent Platform.
    ("confluent.* kafka.rest.*", Prefers(OFF, "it configures a part of Confluent Platform that Katomic does not have")),
];
