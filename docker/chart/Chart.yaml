apiVersion: v2
name: katomic
description: A Kafka-compatible broker on one Raft log
version: 0.7.0
appVersion: 0.7.0
