#!/usr/bin/env bash
# Builds a stand-in for PostgreSQL's image from Debian's server, for an engine that cannot pull. docker/test.sh runs it.
# usage: compat-tests/deploy/postgres-image.sh NAME
#
# As that image documents: at the first start it creates $POSTGRES_USER with $POSTGRES_PASSWORD and a database of that
# name, and runs /docker-entrypoint-initdb.d/*.sql while it listens only on a socket. TCP clients log in with SCRAM.
set -euo pipefail

if [ "$0" = /entrypoint ]; then
  if [ ! -e "$PGDATA/PG_VERSION" ]; then
    initdb --username "$POSTGRES_USER" --pwfile <(echo "$POSTGRES_PASSWORD") --encoding UTF8 --auth-local trust
    echo "host all all all scram-sha-256" >>"$PGDATA/pg_hba.conf"
    pg_ctl start -o "-c listen_addresses= ${*:2}"
    createdb -U "$POSTGRES_USER" "$POSTGRES_USER"
    cat /docker-entrypoint-initdb.d/*.sql | psql -U "$POSTGRES_USER" -v ON_ERROR_STOP=1
    pg_ctl stop
  fi
  exec "$@" -c 'listen_addresses=*'
fi

name=${1:?the name of the image} context=$(mktemp -d)
trap 'rm -rf "$context"' EXIT
programs=$(printf '%s\n' /usr/lib/postgresql/*/bin | sort -V | tail -n 1)
home=$(dirname "$programs")
mapfile -t libraries < <(ldd "$programs"/* | awk '$2 == "=>" { print $3 }' | sort -u)
mkdir -p "$context/files/usr/local/lib"
cp -L "${libraries[@]}" "$context/files/usr/local/lib"
cp -rL --parents "$home" "/usr/share/postgresql/${home##*/}" /usr/share/zoneinfo/UTC "$context/files"
install "$0" "$context/files/entrypoint"
cat >"$context/Dockerfile" <<END
FROM debian:bookworm-slim
COPY files /
ENV PGDATA=/var/lib/postgresql/data PATH=$programs:/usr/sbin:/usr/bin
RUN ldconfig && useradd postgres && install -d -m 700 -o postgres \$PGDATA /run/postgresql
USER postgres
STOPSIGNAL SIGINT
ENTRYPOINT ["/entrypoint"]
END
docker build -q -t "$name" "$context"
