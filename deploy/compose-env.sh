#!/bin/sh
# Writes .env for docker-compose.yml, so that every later `docker compose` command uses the same settings.
# Also generates Temporal's certificates, and renews them in their last year. Run it as the owner of ~/.wdrip.
set -eu
cd "$(dirname "$0")/.."

reject() {
  echo "wdrip: $1" >&2
  exit 2
}

# Prints a key's value in .env, and fails if it has none. Further arguments are options for awk.
read_key() {
  key=$1
  shift
  [ -f .env ] && LC_ALL=C awk -v key="$key" "$@" -f deploy/read-env.awk .env
}

has_key() {
  read_key "$1" >/dev/null
}

# Compose uses the last line of a key, so a second one would replace the user's value.
append_missing() {
  has_key "$1" || printf "%s='%s'\n" "$1" "$2" >>.env
}

# Removes the lines that this script wrote for the key. Compose ignores any other, because it uses the last line.
replace() {
  [ "$(read_key "$1" || true)" != "$2" ] || return 0
  kept=$(LC_ALL=C sed "/^$1='[^']*'\$/d" .env)
  { [ -z "$kept" ] || printf '%s\n' "$kept"; printf "%s='%s'\n" "$1" "$2"; } >.env.new
  cat .env.new >.env
  rm .env.new
}

if [ -e .env ]; then
  [ -r .env ] || reject ".env: cannot be read; run this as its owner"
  if od -An -tx1 .env | grep -q ' 00'; then
    reject ".env: is in UTF-16, which compose cannot read; save it as UTF-8"
  fi
fi
for name in COMPOSE_PROJECT_NAME POSTGRES_PASSWORD TEMPORAL_SHARDS WDRIP_UID WDRIP_HOME WDRIP_IMAGE_REGISTRY WDRIP_TLS_ID; do
  answer=$(read_key "$name" -v warn=1) || [ $? = 1 ] || reject ".env: $answer"
done

case ${WDRIP_IMAGE_REGISTRY:-$(read_key WDRIP_IMAGE_REGISTRY || true)} in
  *//* | /* | */ | *[\'\\@[:space:]]*)
    reject "WDRIP_IMAGE_REGISTRY: is not HOST or HOST/PATH; write it like mirror.example/docker.io, without https:// or a final /"
    ;;
esac

project=${COMPOSE_PROJECT_NAME-$(read_key COMPOSE_PROJECT_NAME || true)}
case $project in
  *\$*)
    has_key TEMPORAL_SHARDS ||
      reject "COMPOSE_PROJECT_NAME: has a variable, so the database cannot be found; set it in the environment too"
    ;;
esac
volumes=$(docker volume ls --quiet) ||
  reject "docker: does not say whether a database exists; start it, or get access to it"
password=${POSTGRES_PASSWORD:-}
case $password in
  *[\'\"\\]* | *'
'*) reject "POSTGRES_PASSWORD: has a quote, a backslash or a line break; choose another, or unset it for a random one" ;;
  temporal) reject "POSTGRES_PASSWORD: is the former default, which everybody knows; unset it for a random one" ;;
esac
# Temporal takes its number of shards only at the first start.
shards=512
if printf '%s\n' "$volumes" | grep -Fqx "${project:-wdrip}_postgresql"; then
  shards=4
fi

home=${WDRIP_HOME:-$(read_key WDRIP_HOME || true)}
case $home in
  '') home=$HOME/.wdrip ;;
  \~/*) home=$HOME/${home#??} ;;
  *\$*) reject "WDRIP_HOME: has a variable, so the folder cannot be found; set it in the environment too" ;;
esac
{ [ -d "$home" ] && [ -w "$home" ]; } ||
  reject "WDRIP_HOME: $home is not a folder that you can write to; create it with your configuration, and run this as its owner"
command -v openssl >/dev/null || reject "openssl: is not installed, and the certificates need it; install it"
tls_id=$(deploy/compose-tls.sh "$home/temporal")

umask 077
touch .env
chmod 600 .env
[ -z "$(tail -c 1 .env)" ] || echo >>.env
case $(read_key POSTGRES_PASSWORD || true) in
  '' | temporal) replace POSTGRES_PASSWORD "${password:-$(openssl rand -hex 24)}" ;;
esac
append_missing TEMPORAL_SHARDS "${TEMPORAL_SHARDS:-$shards}"
append_missing WDRIP_UID "${WDRIP_UID:-$(id -u)}"
append_missing WDRIP_HOME "$home"
[ -z "${WDRIP_IMAGE_REGISTRY:-}" ] || append_missing WDRIP_IMAGE_REGISTRY "$WDRIP_IMAGE_REGISTRY"
replace WDRIP_TLS_ID "$tls_id"
saved=$(read_key POSTGRES_PASSWORD)
if [ "${POSTGRES_PASSWORD:-$saved}" != "$saved" ]; then
  echo "wdrip: warning: .env keeps its POSTGRES_PASSWORD, which differs from the one in the environment" >&2
fi
echo "wdrip: wrote $PWD/.env; save it with your configuration" >&2
