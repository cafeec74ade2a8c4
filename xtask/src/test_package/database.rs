//! What differs between the database servers.

pub(super) struct Database {
    pub name: &'static str,
    pub package: &'static str,
    /// Without `.service`.
    pub unit: &'static str,
    /// For `plimsoll init --source`.
    pub url: &'static str,
    /// Whether `init` asks for a restart of a server with Debian's settings.
    pub needs_restart: bool,
    pub has_router: bool,
    /// Runs the statement in the next argument as the administrator, and prints bare values.
    pub client: &'static str,
    /// A query that returns 1 if commits wait for an acknowledgment, and otherwise 0.
    pub is_synchronous: &'static str,
    /// A query for the names of Plimsoll's accounts, schemas and replication slots.
    pub plimsoll_objects: &'static str,
}

pub(super) const MARIADB: Database = Database {
    name: "mariadb",
    package: "mariadb-server",
    unit: "mariadb",
    url: "mysql://root@localhost",
    needs_restart: true,
    has_router: true,
    client: "mariadb --skip-column-names --execute",
    is_synchronous: "SELECT @@rpl_semi_sync_master_enabled",
    plimsoll_objects: "SELECT user FROM mysql.user WHERE user LIKE 'plimsoll%' UNION ALL \
        SELECT schema_name FROM information_schema.schemata WHERE schema_name LIKE 'plimsoll%'",
};

pub(super) const POSTGRESQL: Database = Database {
    name: "postgresql",
    package: "postgresql",
    unit: "postgresql@*-main",
    url: "postgres://postgres@localhost",
    needs_restart: false,
    has_router: false,
    client: "setpriv --reuid=postgres psql --quiet --no-align --tuples-only --command",
    is_synchronous: "SELECT (current_setting('synchronous_standby_names') <> '')::int",
    plimsoll_objects: "SELECT rolname FROM pg_roles WHERE rolname LIKE 'plimsoll%' UNION ALL \
        SELECT slot_name FROM pg_replication_slots",
};

impl Database {
    /// A shell command that prints the journal of Plimsoll's units and the server's, from all boots.
    pub fn journal(&self) -> String {
        format!("journalctl --unit='plimsoll*' --unit='{}.service'", self.unit)
    }

    /// A shell command that runs `statement`, and fails if it hangs.
    pub fn sql(&self, statement: &str) -> String {
        format!("timeout 30 {} \"{statement}\"", self.client)
    }
}
