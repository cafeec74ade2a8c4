# shellcheck shell=bash
# Sourced before each command of a procedure. It stands in for sudo and systemd, and sets up what the pages presume.
# The test sets PLIMSOLL, PLIMSOLL_CONFIG, BIN and SERVERS, and PGHOST, which is the home of the server's user.

export HOME=$PGHOST PGDATA=$PGHOST/data NEW_PGDATA=$PGHOST/new UNIT=old NEW_UNIT=new
export PGDATABASE=postgres LC_ALL=C PATH=$BIN:$SERVERS/patroni/bin:$PATH
SITE=$(realpath "$PGHOST/../..")
AS_POSTGRES=(setpriv --reuid=65534 --regid=65534 --clear-groups --pdeathsig=keep)
cd "$PGHOST" || exit

sudo() {
    case "$1 $3" in
        "-u pgbackrest") "${AS_POSTGRES[@]}" pgbackrest --config="$PGHOST/pgbackrest.conf" "${@:4}" ;;
        "-u "*) "${AS_POSTGRES[@]}" "${@:3}" ;;
        *) "$@" ;;
    esac
}

# The server's units.
systemctl() {
    local bin=$BIN data=$PGDATA action
    if [ "${*: -1}" = "$NEW_UNIT" ]; then bin=$NEW_BIN data=$NEW_PGDATA; fi
    case "$*" in
        "enable --now "*) action=start ;;
        "disable --now "*) action=stop ;;
        "enable "*) return ;;
        *) action=$1 ;;
    esac
    sudo -u postgres "$bin/pg_ctl" "$action" -t 120 -D "$data" -l "$PGHOST/server.log" -o "-k $PGHOST"
}

plimsoll() {
    case "$*" in
        *--postgres-unit*)
            # That option needs systemd. A unit does not stop a server that was started outside it.
            local line=$* words
            read -ra words <<<"${line/--postgres-unit $UNIT/}"
            plimsoll "${words[@]}"
            sed -i "/^data_directory/a stop_command = 'true'\nstart_command = '$BIN/pg_ctl start -W -l $PGHOST/server.log'" "$PLIMSOLL_CONFIG"
            ;;
        init* | join* | leave*) "$PLIMSOLL" "$@" --yes ;;
        *) "$PLIMSOLL" "$@" ;;
    esac
}

# The operator's own settings, for the data directory $1.
configure() {
    printf '%s\n' "listen_addresses = '*'" 'wal_log_hints = on' 'shared_buffers = 16MB' 'log_replication_commands = on' >>"$1/postgresql.conf"
}

create_server() {
    sudo -u postgres initdb --no-sync --auth-local=peer --auth-host=scram-sha-256 "$@"
    configure "$PGDATA"
}

configure_pgbackrest() {
    install -d -o 65534 -g 65534 "$SITE/repository"
    cat >pgbackrest.conf <<END
[global]
repo1-path=$SITE/repository
repo1-retention-full=9
repo1-bundle=y
compress-type=lz4
start-fast=y
lock-path=$PGHOST/lock
spool-path=$PGHOST/spool
log-level-file=off
[main]
pg1-path=$PGDATA
pg1-socket-path=$PGHOST
END
}

# The commands in $ARCHIVING run in the data directory.
start_archiving_server() {
    create_server --wal-segsize=1
    echo "${ARCHIVING//pgbackrest/pgbackrest --config=\$PWD/../pgbackrest.conf}" >>"$PGDATA/postgresql.conf"
    systemctl start "$UNIT"
    sudo -u postgres pgbackrest --stanza=main stanza-create
}

# Promotes this standby by hand. Its timeline reaches the WAL archive.
diverge() {
    plimsoll pause
    sudo -u postgres psql -c 'SELECT pg_sleep(1), pg_promote()' -c 'SET synchronous_commit = local' -c 'INSERT INTO orders VALUES (-1)'
}

give_up_restore() {
    systemctl stop "$UNIT"
    # The coordinator refuses until it has heard of the stop.
    for _ in {1..50}; do plimsoll switchover --to db2 && break; sleep 0.2; done
    plimsoll member rebuild db1 --yes
}

run_etcd() {
    exec etcd --data-dir=etcd --listen-client-urls=http://10.77.0.3:2379 --advertise-client-urls=http://10.77.0.3:2379 >etcd.log 2>&1
}

run_patroni() {
    local address=10.77.0.${HOSTNAME#db}
    cat >config.yml <<END
scope: main
name: $HOSTNAME
restapi: {listen: "$address:8008", connect_address: "$address:8008"}
etcd3: {hosts: ["10.77.0.3:2379"]}
watchdog: {mode: "off"}
bootstrap:
  initdb: [no-sync, encoding: UTF8, wal-segsize: "1"]
  dcs: {ttl: 120, loop_wait: 1, retry_timeout: 50, synchronous_mode: true}
postgresql:
  listen: 0.0.0.0:5432
  connect_address: $address:5432
  data_dir: $PGDATA
  bin_dir: $BIN
  pgpass: $PGHOST/pgpass
  authentication:
    superuser: {username: nobody, password: secret}
    replication: {username: replicator, password: secret}
  parameters: {unix_socket_directories: $PGHOST, shared_buffers: 16MB}
  basebackup: [no-sync, checkpoint: fast]
  pg_hba: [local all all peer, "host all,replication all all scram-sha-256"]
END
    sudo -u postgres touch server.log
    exec "${AS_POSTGRES[@]}" patroni config.yml >>server.log 2>&1
}
