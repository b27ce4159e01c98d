#!/bin/sh
# Sets the password of Temporal's database user. PostgreSQL's image does that only at its first start.
#
# Environment: POSTGRES_USER and POSTGRES_PWD; PGHOST, the folder of the server's socket, which needs no password.
set -eu

: "${POSTGRES_USER:?user of the database server}"
: "${POSTGRES_PWD:?new password of that user}"
if [ "$POSTGRES_PWD" = temporal ]; then
  echo "POSTGRES_PASSWORD: is the former default, which everybody knows; run deploy/compose-env.sh" >&2
  exit 1
fi

# psql reads the password from the environment, so that it is not a process argument.
psql --no-psqlrc --set ON_ERROR_STOP=1 --username "$POSTGRES_USER" --dbname postgres <<'END'
\getenv password POSTGRES_PWD
ALTER ROLE CURRENT_USER PASSWORD :'password';
END
