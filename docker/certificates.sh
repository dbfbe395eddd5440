#!/usr/bin/env bash
# Makes an authority, and one certificate for the three nodes of compose.secure.yaml.
# usage: docker/certificates.sh [DIRECTORY]     (default: docker/certificates)
#
# A second run keeps the authority and renews the certificate, which running nodes load within 10 s.
set -euo pipefail
[[ $# -le 1 && ${1:-} != -* ]] || { sed -n '2,/^set /s/^# \{0,1\}//p' "$0" >&2; exit 2; }
command -v openssl >/dev/null || { echo "missing: openssl 3. Install it with: apt-get install openssl" >&2; exit 1; }
directory=${1:-$(dirname "$0")/certificates}

# The containers mount only node/, whose files user 101 must be able to read. The mode of the directory above it keeps out this
# machine's other users.
install -d -m 700 "$directory"
cd "$directory"
install -d -m 755 node

issue() { openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes "$@"; }
[ -e ca.pem ] || issue -days 3650 -subj /CN=katomic-ca -keyout ca.key -out ca.pem -addext keyUsage=critical,keyCertSign,cRLSign
issue -days 365 -subj /CN=katomic -keyout new.key -out new.pem -CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE \
  -addext subjectAltName=DNS:katomic-1,DNS:katomic-2,DNS:katomic-3,DNS:localhost,IP:127.0.0.1

# With the key and the certificate in one file, a node never reads half of a renewal.
cat new.key >>new.pem
rm new.key
chmod 644 new.pem
mv new.pem node/node.pem
install -m 644 ca.pem node/ca.pem
echo "clients trust $directory/ca.pem"
