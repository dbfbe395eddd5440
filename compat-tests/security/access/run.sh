#!/usr/bin/env bash
# Checks who gets in at each port, with keys from openssl and keytool (README.md beside this file).
# usage: compat-tests/security/access/run.sh [TEST...]      such as test_ports, or -k NAME
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
need openssl "apt-get install openssl"
need keytool "apt-get install openjdk-17-jdk-headless"
KATOMIC_BIN=$(realpath "$(katomic_bin)")
export KATOMIC_BIN
cd "$(dirname "$0")"
exec python3 -B -m unittest -v "$@"
