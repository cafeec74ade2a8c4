#!/bin/sh
# Succeeds once MariaDB answers over TCP, even with a refused login. It listens only after InnoDB has started.
[ "$*" = "--connect --innodb_initialized" ] || { echo "unknown options: $*" >&2 && exit 2; }
exec mariadb-admin --protocol=tcp --silent ping
