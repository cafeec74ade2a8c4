#!/bin/bash
# Starts PostgreSQL. The first start sets POSTGRES_PASSWORD, and runs the init scripts.
set -euo pipefail

if [ ! -d "$PGDATA" ]; then
    initdb --pwfile=<(printf '%s\n' "$POSTGRES_PASSWORD")
    echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
    pg_ctl start --options=--listen_addresses=
    for script in /docker-entrypoint-initdb.d/*.sql; do
        psql --set=ON_ERROR_STOP=1 --file="$script"
    done
    pg_ctl stop
fi
exec postgres --listen_addresses='*'
