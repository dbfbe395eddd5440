terraform {
  required_providers {
    kafka = { source = "Mongey/kafka" }
  }
}

variable "bootstrap" { type = string }
variable "topics" { type = map(object({ partitions = number, factor = number, config = map(string) })) }
variable "rate" { type = number }

provider "kafka" {
  bootstrap_servers = split(",", var.bootstrap)
  tls_enabled       = false
}

resource "kafka_topic" "all" {
  for_each           = var.topics
  name               = each.key
  partitions         = each.value.partitions
  replication_factor = each.value.factor
  config             = each.value.config
}

resource "kafka_acl" "all" {
  for_each = {
    Topic           = ["orders-", "Prefixed", "All", "*", "Allow"]
    Group           = ["*", "Literal", "Read", "10.0.0.1", "Deny"]
    Cluster         = ["kafka-cluster", "Literal", "IdempotentWrite", "*", "Allow"]
    TransactionalID = ["billing", "Literal", "Write", "*", "Allow"]
  }
  acl_principal                = "User:Alice"
  resource_type                = each.key
  resource_name                = each.value[0]
  resource_pattern_type_filter = each.value[1]
  acl_operation                = each.value[2]
  acl_host                     = each.value[3]
  acl_permission_type          = each.value[4]
}

resource "kafka_user_scram_credential" "all" {
  for_each         = { "SCRAM-SHA-256" = 4096, "SCRAM-SHA-512" = 8192 }
  username         = "Alice"
  scram_mechanism  = each.key
  scram_iterations = each.value
  password         = "password-${var.rate}"
}

resource "kafka_quota" "all" {
  for_each    = { user = "Alice", client-id = null }
  entity_type = each.key
  entity_name = each.value
  config      = { producer_byte_rate = var.rate, request_percentage = 150.5 }
}
