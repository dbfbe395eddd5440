default_topic_partitions: 3
log_cleanup_policy: compact
