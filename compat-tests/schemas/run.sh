#!/usr/bin/env bash
# Compares the verdicts of src/schemas on generated pairs of schemas with those of other programs.
# usage: compat-tests/schemas/run.sh [--pairs 10000] [--seed 1] [--formats avro protobuf json]
#
# A disagreement fails the run unless it follows from a rule in docs/schema-formats.md.
# KATOMIC_UNIT_TESTS names a built binary of the library's tests. The last line is `schemas: PASS` or `schemas: FAIL`.
set -euo pipefail
. "$(dirname "$0")/../lib.sh"
here=$COMPAT/schemas cache=$COMPAT_CACHE/schemas

need_java
need python3 "apt-get install python3 python3-venv"
if ! cmp -s "$here/pom.xml" "$cache/jars/installed.xml"; then
  rm -rf "$cache/jars"
  mvn -q -B -f "$here/pom.xml" dependency:copy-dependencies -DincludeScope=runtime -DoutputDirectory="$cache/jars" ||
    die "the judges' jars could not be resolved"
  cp "$here/pom.xml" "$cache/jars/installed.xml"
fi
if ! cmp -s "$here/requirements.txt" "$cache/venv/installed.txt"; then
  python3 -m venv --clear "$cache/venv"
  "$cache/venv/bin/pip" install -q --disable-pip-version-check -r "$here/requirements.txt" || die "pip install failed"
  cp "$here/requirements.txt" "$cache/venv/installed.txt"
fi
cd "$ROOT"
CLASSPATH="$cache/jars/*" PATH=$cache/venv/bin:$PATH PYTHONHASHSEED=0 exec python -B -u "$here/main.py" "$@"
