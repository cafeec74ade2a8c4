"""What differs between the database servers: installation, logins and SQL."""

import os
import socket
import threading
from contextlib import closing
from pathlib import Path
from signal import SIGKILL, SIGQUIT

import psycopg
import pymysql
from sandbox import WORK, shell

DATA = "/var/lib/server/data"
ERRORS = (OSError, pymysql.MySQLError, psycopg.Error)
TABLES = [
    "CREATE TABLE ledger (id BIGINT PRIMARY KEY, pad TEXT)",
    "CREATE TABLE bulk (id SERIAL PRIMARY KEY, pad TEXT)",
    "CREATE TABLE carts (id BIGINT PRIMARY KEY)",
    "CREATE TABLE items (id BIGINT PRIMARY KEY, FOREIGN KEY (id) REFERENCES carts (id) ON DELETE CASCADE)",
    "CREATE TABLE payments (id BIGINT PRIMARY KEY)",
]
MAX_CONNECTIONS = 300


def rows(connection, *statements):
    """Returns the last result."""
    cursor = connection.cursor()
    for statement in statements:
        cursor.execute(statement)
    return list(cursor.fetchall()) if cursor.description else []


def execute(connection, *statements):
    """Returns the first column of the last result."""
    return [row[0] for row in rows(connection, *statements)]


class Engine:
    def prepare(self, servers):
        """Makes the server's programs available to the hosts."""

    def create_bystander(self, host, megabytes):
        table = self.ledger.replace("ledger", "bystander")
        self.administer(host, f"CREATE TABLE {table} (id BIGINT PRIMARY KEY, pad TEXT)")
        for first in range(0, megabytes * 1000, 1000):
            values = ",".join(f"({key}, '{os.urandom(500).hex()}')" for key in range(first, first + 1000))
            self.administer(host, f"INSERT INTO {table} VALUES {values}")

    def administer(self, host, *statements):
        with closing(self.administrator(host)) as connection:
            return execute(connection, *statements)

    def query(self, host, *statements):
        """As the administrator, on the application's tables."""
        with closing(self.administrator(host)) as connection:
            return rows(connection, self.enter_application, *statements)


class MariaDB(Engine):
    name, port, has_router = "mariadb", 3306, True
    user, agent_user, url = "mysql", "plimsoll", "mysql://root@localhost"
    server, initialize = "mariadbd", "mariadb-install-db --skip-test-db --skip-name-resolve"
    options = ["innodb_log_file_size=32M"]
    settings = {"read_only": 1, "tx_read_only": 1}
    locks = {"global-lock": ["FLUSH TABLES WITH READ LOCK"], "table-lock": ["LOCK TABLES app.ledger READ"]}
    ledger, enter_application, crash_signal = "app.ledger", "USE app", SIGKILL
    backup_lock = ["BACKUP STAGE START", "BACKUP STAGE BLOCK_COMMIT"]
    grants = []
    unlock = []
    move_binlog = "sed -i s,^log_bin=,log_bin=/var/lib/binlog/, /etc/mysql/my.cnf"

    def configure(self, host):
        host.run("rm -rf /etc/mysql; mkdir -p /etc/mysql/conf.d")
        options = [f"datadir={DATA}", "socket=/run/mysqld/mysqld.sock", "log_bin=binlog", *self.options]
        options += [f"max_connections={MAX_CONNECTIONS}", "!includedir /etc/mysql/conf.d/"]
        host.path("/etc/mysql/my.cnf").write_text("\n".join(["[mysqld]", *options, ""]))

    def create_application(self, host):
        account = ["CREATE USER app IDENTIFIED BY 'app'", "GRANT ALL ON app.* TO app"]
        trigger = "CREATE TRIGGER fill AFTER INSERT ON carts FOR EACH ROW INSERT INTO items VALUES (NEW.id)"
        self.administer(host, "CREATE DATABASE app", *account, *self.grants, "USE app", *TABLES, trigger)

    def two_phase(self, name, statement):
        xid = f"'{name}'"
        return [f"XA START {xid}", statement, f"XA END {xid}", f"XA PREPARE {xid}", f"XA COMMIT {xid}"]

    def contents(self, host):
        """What must be equal on all servers, apart from the ledger."""
        queries = [f"SELECT id FROM app.{table}" for table in ("carts", "items", "payments")]
        queries += ["SHOW TABLES FROM app", "SHOW TRIGGERS FROM app", "SHOW GRANTS FOR app", "SHOW CREATE USER app"]
        return {query: sorted(self.administer(host, query)) for query in queries}

    def damage(self, host, way):
        """No agent starts this kind of server or creates its own account there, so both stay intact."""
        statement = "DROP DATABASE app" if way == "emptied" else "ALTER TABLE app.ledger DISCARD TABLESPACE"
        self.administer(host, "SET sql_log_bin = 0", *self.unlock, statement)

    def administrator(self, host):
        path = str(host.path("/run/mysqld/mysqld.sock"))
        return pymysql.connect(unix_socket=path, user="root", autocommit=True, read_timeout=60, ssl_disabled=True)

    def connect(self, hosts, timeout):
        (host,) = hosts
        port = 6446 if host.role == "router" else self.port
        limits = {"connect_timeout": timeout, "read_timeout": timeout, "write_timeout": timeout}
        login = {"user": "app", "password": "app", "database": "app", "ssl_disabled": True}
        return pymysql.connect(host=host.address, port=port, autocommit=True, **login, **limits)

    def commit(self, connection, statement, timeout):
        """Returns the address that acknowledged the statement."""
        execute(connection, statement)
        return connection.host

    def is_read_only(self, error):
        return error.args[:1] == (1290,)

    def set(self, host, name, value):
        """Returns the previous value."""
        return self.administer(host, f"SET @old = @@GLOBAL.{name}", f"SET GLOBAL {name} = {value}", "SELECT @old")[0]


class MySQL(MariaDB):
    name, root = "mysql", "/usr/local/bin/mysql-root"
    libraries = f"{root}/usr/lib/{os.uname().machine}-linux-gnu"
    server = f"{libraries}/ld-linux-*.so.? --library-path {libraries} {root}/usr/sbin/mysqld"
    initialize = f"{server} --initialize-insecure"
    options = [f"basedir={root}/usr", f"plugin_dir={root}/usr/lib/mysql/plugin", "secure_file_priv=NULL", "mysqlx=OFF"]
    options += ["innodb_redo_log_capacity=32M"]
    backup_lock = ["LOCK INSTANCE FOR BACKUP"]
    grants = ["GRANT XA_RECOVER_ADMIN ON *.* TO app"]
    unlock = ["SET GLOBAL super_read_only = 0"]
    settings = {"read_only": 1, "transaction_read_only": 1, "offline_mode": 1, "super_read_only": 1}

    def prepare(self, servers):
        shell(f"mkdir {WORK}/bin/mysql-root; mount --bind -o ro '{servers}/mysql' {WORK}/bin/mysql-root")

    def set(self, host, name, value):
        # super_read_only turns read_only on too. At the source, both must be turned off again.
        undoes_both = (host.role, name, value) == ("source", "super_read_only", 0)
        return super().set(host, "read_only" if undoes_both else name, value)


class PostgreSQL(Engine):
    name, port, has_router = "postgresql", 5432, False
    user, agent_user, url = "postgres", "postgres", "postgres://postgres@localhost"
    settings = {"default_transaction_read_only": "on", "synchronous_standby_names": "absent"}
    locks = {"table-lock": ["BEGIN", "LOCK TABLE ledger IN SHARE MODE"]}
    ledger, enter_application, crash_signal = "ledger", "SET ROLE app", SIGQUIT
    move_binlog = f"mv {DATA}/pg_wal /var/lib/binlog/wal; ln -s /var/lib/binlog/wal {DATA}/pg_wal"

    def prepare(self, servers):
        programs = max(Path("/usr/lib/postgresql").glob("*/bin/initdb")).parent
        self.server = f"{programs}/postgres -D {DATA}"
        self.initialize = f"""{programs}/initdb --no-sync --data-checksums -A trust --auth-host=scram-sha-256 {DATA}
            echo "listen_addresses = '*'\nmax_connections = {MAX_CONNECTIONS}" >>{DATA}/postgresql.conf
            echo max_prepared_transactions = 10 >>{DATA}/postgresql.conf
            echo host all app samenet scram-sha-256 >>{DATA}/pg_hba.conf"""

    def configure(self, host):
        host.run("rm -rf /etc/postgresql")

    def create_application(self, host):
        account = ["CREATE USER app PASSWORD 'app'", "GRANT ALL ON SCHEMA public TO app"]
        function = "CREATE FUNCTION fill() RETURNS trigger LANGUAGE plpgsql"
        function += " AS 'BEGIN INSERT INTO items VALUES (NEW.id); RETURN NULL; END'"
        trigger = "CREATE TRIGGER fill AFTER INSERT ON carts FOR EACH ROW EXECUTE FUNCTION fill()"
        self.administer(host, *account, "SET ROLE app", *TABLES, function, trigger)

    def two_phase(self, name, statement):
        return ["BEGIN", statement, f"PREPARE TRANSACTION '{name}'", f"COMMIT PREPARED '{name}'"]

    def contents(self, host):
        queries = [f"SELECT id FROM {table}" for table in ("carts", "items", "payments")]
        queries += ["SELECT (relname, relacl)::text FROM pg_class", "SELECT roles::text FROM pg_authid roles"]
        return {query: sorted(self.administer(host, query)) for query in queries}

    def damage(self, host, way):
        host.signal("server", SIGKILL)
        if way == "emptied":
            host.run(f"rm -r {DATA}/*")
        else:
            host.run(f"cd {DATA}; for file in pg_logical/replorigin_checkpoint pg_wal/0*; do echo damaged >$file; done")
        host.is_left_down = True

    def administrator(self, host):
        path, options = str(host.path("/run/postgresql")), "-c statement_timeout=60s"
        return psycopg.connect(host=path, user="postgres", autocommit=True, connect_timeout=60, options=options)

    def connect(self, hosts, timeout):
        url = f"postgresql://app:app@{','.join(host.address for host in hosts)}/postgres"
        wanted = "read-write" if len(hosts) > 1 else "any"
        return psycopg.connect(url, target_session_attrs=wanted, connect_timeout=timeout // 3, autocommit=True)

    def commit(self, connection, statement, timeout):
        # libpq has no read timeout, and a cancelled COMMIT would report success.
        with socket.socket(fileno=os.dup(connection.fileno())) as stream:
            timer = threading.Timer(timeout, stream.shutdown, [socket.SHUT_RDWR])
            timer.start()
            try:
                execute(connection, statement)
            finally:
                timer.cancel()
        return connection.info.host

    def is_read_only(self, error):
        return isinstance(error, psycopg.errors.ReadOnlySqlTransaction)

    def set(self, host, name, value):
        (old,) = self.administer(host, f"SHOW {name}")
        self.administer(host, f"ALTER SYSTEM SET {name} = '{value}'", "SELECT pg_reload_conf()")
        return old


ENGINES = {engine.name: engine for engine in (MariaDB(), PostgreSQL(), MySQL())}
