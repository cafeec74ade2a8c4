#!/bin/bash
# Starts MariaDB with the given options. The first start sets MARIADB_ROOT_PASSWORD, and sources the init scripts.
set -euo pipefail

# The init script in docker-compose.yml calls these two.
docker_process_sql() { mariadb --user=root; }
docker_sql_escape_string_literal() { printf '%s\n' "$1" | sed "s/[\\\\']/\\\\&/g"; }

if [ ! -d /var/lib/mysql/mysql ]; then
    mariadb-install-db --auth-root-authentication-method=normal --skip-test-db --skip-log-bin
    mariadbd "$@" --skip-networking &
    timeout 120 sh -c 'until mariadb-admin --user=root --silent ping; do sleep 0.2; done'
    for script in /docker-entrypoint-initdb.d/*.sh; do
        # shellcheck source=/dev/null
        . "$script"
    done
    docker_process_sql <<SQL
SET SESSION sql_log_bin = 0;
DELETE FROM mysql.global_priv WHERE user = 'root' AND host <> 'localhost';
ALTER USER root@localhost IDENTIFIED BY '$(docker_sql_escape_string_literal "$MARIADB_ROOT_PASSWORD")';
SHUTDOWN;
SQL
    wait $!
fi
exec mariadbd "$@"
