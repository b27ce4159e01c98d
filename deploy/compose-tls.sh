#!/bin/sh
# Generates the certificates of the compose deployment in FOLDER, unless those there are valid for another year.
# Prints an ID that changes with them. deploy/compose-env.sh runs this.
set -eu
folder=${1:?usage: compose-tls.sh FOLDER}
days=3650
year=31536000

is_usable() {
  for file in ca.crt server.crt server.key client.crt client.key client.toml; do
    [ -s "$folder/$file" ] || return 1
  done
  openssl x509 -noout -checkend "$year" -in "$folder/ca.crt" >/dev/null 2>&1
}

# OpenSSL reports its progress on standard error, which matters only after a failure.
quietly() {
  output=$("$@" 2>&1) || {
    echo "$output" >&2
    exit 1
  }
}

# Writes NAME.key and NAME.crt. Further arguments say who signs it.
issue() {
  name=$1
  shift
  quietly openssl req -new -config openssl.cnf -newkey rsa:3072 -nodes -subj "/CN=wdrip $name" \
    -keyout "$name.key" -out "$name.csr"
  quietly openssl x509 -req -sha256 -days "$days" -extfile openssl.cnf -extensions "$name" \
    -set_serial "0x$(openssl rand -hex 16)" -in "$name.csr" -out "$name.crt" "$@"
}

generate() {
  cat >openssl.cnf <<END
[req]
distinguished_name = subject
[subject]
[ca]
basicConstraints = critical, CA:true
keyUsage = critical, keyCertSign
subjectKeyIdentifier = hash
[server]
keyUsage = critical, digitalSignature, keyEncipherment
# Temporal's services also present this certificate to each other.
extendedKeyUsage = serverAuth, clientAuth
subjectAltName = DNS:temporal, DNS:localhost, IP:127.0.0.1
authorityKeyIdentifier = keyid
[client]
keyUsage = critical, digitalSignature
extendedKeyUsage = clientAuth
authorityKeyIdentifier = keyid
END
  issue ca -signkey ca.key
  issue server -CA ca.crt -CAkey ca.key
  issue client -CA ca.crt -CAkey ca.key
  # Without the CA's key, nobody can issue another certificate. A renewal replaces the CA too.
  rm ca.key openssl.cnf ./*.csr
  # The certificates are inline, so that the file also works in a container and on another computer.
  cat >client.toml <<END
[profile.default]
address = "localhost:7233"

[profile.default.tls]
server_name = "temporal"
server_ca_cert_data = """
$(cat ca.crt)
"""
client_cert_data = """
$(cat client.crt)
"""
client_key_data = """
$(cat client.key)
"""
END
}

if ! is_usable; then
  umask 077
  new=$(mktemp -d "$folder.XXXXXX")
  trap 'rm -rf "$new"' EXIT
  (cd "$new" && generate)
  # The containers run as the owner of ~/.wdrip, also if root runs this.
  # shellcheck disable=SC2012 # The options of `stat` differ between systems.
  [ "$(id -u)" != 0 ] || chown -R "$(ls -dnL "$(dirname "$folder")" | awk '{print $3}')" "$new"
  rm -rf "$folder"
  mv "$new" "$folder"
  echo "wdrip: wrote new certificates to $folder; Temporal uses them after \`docker compose up --detach --wait\`" >&2
fi
openssl x509 -noout -serial -in "$folder/ca.crt" | cut -d= -f2
