# Sourced by run.sh: certificates, the token issuer, and a secured cluster with one unprivileged principal.
# shellcheck shell=bash

# The cases name their topics, groups and transactional ids with these prefixes.
TOPICS=(commit abort empty tailing fresh multi offsets together zombie timeout killed failover)
GROUP_IDS=(reader offsets together timeout)
TRANSACTIONAL_IDS=(commit abort empty alternate alternating tailing fresh multi offsets together zombie timeout killed
  failover session)

# certificate NAME SUBJECT [OPTION]...: writes NAME.pem, which holds the key and the certificate.
certificate() {
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj "$2" \
    -keyout "$WORK/$1.key" -out "$WORK/$1.crt" "${@:3}" 2>"$WORK/openssl.log" || die "$(cat "$WORK/openssl.log")"
  cat "$WORK/$1.key" "$WORK/$1.crt" >"$WORK/$1.pem"
}

make_secrets() {
  local issued=(-CA "$WORK/ca.crt" -CAkey "$WORK/ca.key" -addext basicConstraints=CA:FALSE)
  certificate ca /CN=test-ca -addext keyUsage=keyCertSign
  certificate node /CN=katomic "${issued[@]}" -addext subjectAltName=IP:127.0.0.1,DNS:localhost
  # Only the mapping rule turns this subject into User:app.
  certificate client /O=Acme/OU=Clients/CN=App "${issued[@]}"
  openssl genrsa -out "$WORK/issuer.key" 2048
  ADMIN_PASSWORD=$(openssl rand -hex 16)
  APP_PASSWORD=$(openssl rand -hex 16)
}

start_issuer() {
  local _
  CLIENT_ID=app CLIENT_SECRET=$APP_PASSWORD python3 "$HERE/issuer.py" "$WORK/issuer.key" >"$WORK/issuer.url" \
    2>"$WORK/issuer.log" &
  issuer_pid=$!
  for _ in $(seq 600); do
    [ ! -s "$WORK/issuer.url" ] || { ISSUER=$(cat "$WORK/issuer.url"); return; }
    kill -0 "$issuer_pid" 2>/dev/null || break
    sleep 0.05
  done
  die "the token issuer did not start: $(cat "$WORK/issuer.log")"
}

# prepare_cluster DIR NODES: picks the ports of the cluster `main` in DIR. No two clusters of a run share one.
prepare_cluster() {
  local STATE_DIR=$WORK port
  set_up_broker main "$1" "$2"
  set_up_target katomic "$1"
  port=$(free_port "$2")
  echo "SSL_PORT=($(seq -s' ' "$port" $((port + $2 - 1))))" >>"$1/main/ports"
}

# listener PORT|SSL_PORT: prints the addresses of the SASL_SSL or the SSL listener.
listener() {
  sed -n "s/^$1=(\(.*\))/127.0.0.1:\1/p" "$STATE_DIR/main/ports" | sed 's/ /,127.0.0.1:/g'
}

# node_settings NODES LOGIN [REAUTH_MS].
node_settings() {
  cat <<END_OF_SETTINGS
listener.security.protocol.map=sasl:SASL_SSL,mtls:SSL
ssl.keystore.location=$WORK/node.pem
ssl.truststore.location=$WORK/ca.crt
listener.name.mtls.ssl.client.auth=required
listener.name.mtls.ssl.principal.mapping.rules=RULE:^CN=([^,]*),OU=Clients,O=Acme\$/\$1/L,DEFAULT
authorizer.class.name=StandardAuthorizer
super.users=User:admin
END_OF_SETTINGS
  [ "$1" = 1 ] || printf '%s\n' katomic.rpc.tls=require katomic.rpc.principals=User:CN=katomic
  [ -z "${3:-}" ] || echo "connections.max.reauth.ms=$3"
  [[ $2 == SCRAM-* || $2 == mtls ]] || echo "sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512,$2"
  [ "$2" != OAUTHBEARER ] || printf 'sasl.oauthbearer.%s\n' "jwks.endpoint.url=$ISSUER/jwks" \
    "expected.issuer=$ISSUER" expected.audience=katomic
}

as_superuser() {
  KATOMIC_BOOTSTRAP=$(listener PORT) KATOMIC_TLS_CA=$WORK/ca.crt KATOMIC_USER=admin KATOMIC_PASSWORD=$ADMIN_PASSWORD \
    "$KATOMIC_BIN" "$@"
}

# allow OPERATIONS FLAG PREFIX...: gives User:app these operations on the names that start with `PREFIX-`.
allow() {
  local prefix resources=()
  for prefix in "${@:3}"; do resources+=("$2" "$prefix-"); done
  as_superuser acl create --allow-principal app --operation "$1" --resource-pattern-type prefixed "${resources[@]}"
}

# start_cluster NODES LOGIN [REAUTH_MS]: starts the cluster of STATE_DIR. Only a LOGIN with a password creates the user.
start_cluster() {
  node_settings "$@" >"$STATE_DIR/main/settings"
  # The log of requests is for logged_in_again.py. Nodes that a case restarts inherit it.
  export KATOMIC_LOG=info,openraft=error,katomic::net=trace
  RP_BOOTSTRAP_USER=admin:$ADMIN_PASSWORD "$COMPAT/broker.sh" start main
  case $2 in
    SCRAM-*) as_superuser user create app --mechanism "$2" <<<"$APP_PASSWORD" ;;
    PLAIN) as_superuser user create app <<<"$APP_PASSWORD" ;;
  esac
  {
    allow create,read,write --topic "${TOPICS[@]}"
    allow read --group "${GROUP_IDS[@]}"
    allow write --transactional-id "${TRANSACTIONAL_IDS[@]}"
  } >/dev/null
}

# end_cluster DIR
end_cluster() { STATE_DIR=$1 "$COMPAT/broker.sh" kill main || true; }

# use_login LOGIN: exports the variables from which the suites take their settings.
use_login() {
  export BOOTSTRAP COMPAT_TLS_CA=$WORK/ca.crt
  if [ "$1" = mtls ]; then
    BOOTSTRAP=$(listener SSL_PORT)
    export COMPAT_TLS_KEYSTORE=$WORK/client.pem
  else
    BOOTSTRAP=$(listener PORT)
    export COMPAT_SASL_MECHANISM=$1 COMPAT_SASL_USER=app COMPAT_SASL_PASSWORD=$APP_PASSWORD \
      COMPAT_TOKEN_URL=$ISSUER/token
  fi
}
