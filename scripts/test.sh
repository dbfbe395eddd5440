#!/usr/bin/env bash
# Runs the checks of docs/internals/testing.md. --help explains the flags.
# usage: scripts/test.sh [--extended | --full | --only STAGE... | --list] [--short] [--size NAME=VALUE]...
set -euo pipefail
. "$(dirname "$0")/../compat-tests/lib.sh"
python=$(venv_of "$COMPAT/harness")
PYTHONDONTWRITEBYTECODE=1 exec "$python" -u -m harness "$@"
