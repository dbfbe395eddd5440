#!/bin/bash
# The jobs after an installation and an upgrade. One edits an export of the settings, and one sets them directly.
set -eu
rpk cluster config export -f /tmp/settings.yml
rpk redpanda config set --config /tmp/settings.yml default_topic_partitions 2
rpk cluster config import -f /tmp/settings.yml
rpk cluster config set default_topic_replications 3
rpk cluster config set storage_min_free_bytes 1073741824
