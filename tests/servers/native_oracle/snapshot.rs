//! Reads a server's rows, definitions, accounts and grants as text, and compares them.

use std::collections::{BTreeMap, BTreeSet};

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error, Row, Value};

use crate::support::playground::Server;
use crate::support::{Context, Flavor, Result, sql};

const SYSTEM_SCHEMAS: &str = "'mysql','information_schema','performance_schema','sys','plimsoll'";
/// Those of the server and of the playground.
const SYSTEM_USERS: &str = "'root','mysql','mariadb.sys','mysql.sys','mysql.session',\
    'mysql.infoschema','player','plimsoll','PUBLIC'";
/// In a catalog query whose result differs between a source and its replicas by design.
const REPLICAS_ONLY: &str = "/* replicas */";
const SHOW_GRANTS: &str = "SHOW GRANTS FOR ";
/// Lines of a difference that are printed, for each query and side.
const SHOWN_MAX: usize = 4;

/// The sorted result of each query.
pub type Snapshot = BTreeMap<String, Vec<String>>;

/// A session that reads one server.
pub struct Observer {
    pub conn: Conn,
    catalog: Vec<String>,
    /// What the server had before the test. It differs between servers in times and password salts.
    initial: Snapshot,
}

impl Observer {
    pub async fn open(server: &Server, catalog: &[&str]) -> Result<Observer> {
        let conn = connect(server).await?;
        let catalog = catalog.iter().map(|query| (*query).to_owned()).collect();
        let mut observer = Observer { conn, catalog, initial: Snapshot::new() };
        observer.initial = observer.snapshot().await?;
        Ok(observer)
    }

    pub async fn reconnect(&mut self, server: &Server) -> Result<()> {
        self.conn = connect(server).await?;
        Ok(())
    }

    pub async fn snapshot(&mut self) -> Result<Snapshot> {
        let mut snapshot = Snapshot::new();
        for query in &self.catalog {
            let rows = self.conn.query(query.replace("SYSTEM_SCHEMAS", SYSTEM_SCHEMAS)).await;
            let mut lines = lines(&rows.with_context(|| query.clone())?);
            lines.retain(|line| !self.initial.get(query).is_some_and(|old| old.contains(line)));
            snapshot.insert(query.clone(), lines);
        }
        for query in self.object_queries().await? {
            let lines = match self.conn.query(&query).await {
                Ok(rows) if query.starts_with("SHOW CREATE") => definition(&rows),
                Ok(rows) if query.starts_with(SHOW_GRANTS) => grants(&query, rows),
                Ok(rows) => lines(&rows),
                // For example a MERGE table whose parts are gone.
                Err(Error::Server(error)) => vec![format!("error {}", error.code)],
                Err(error) => return Err(error.into()),
            };
            snapshot.insert(query, lines);
        }
        Ok(snapshot)
    }

    async fn object_queries(&mut self) -> Result<Vec<String>> {
        let mut queries = Vec::new();
        let tables = format!(
            "SELECT table_schema, table_name, table_type FROM information_schema.tables \
             WHERE table_schema NOT IN ({SYSTEM_SCHEMAS}) AND table_type <> 'VIEW'"
        );
        for (schema, name, kind) in self.conn.query::<(String, String, String), _>(tables).await? {
            let table = format!("{}.{}", quote(&schema), quote(&name));
            queries.push(format!("SHOW CREATE TABLE {table}"));
            queries.push(match kind.as_str() {
                "SYSTEM VERSIONED" => {
                    format!("SELECT *, row_start, row_end FROM {table} FOR SYSTEM_TIME ALL")
                }
                _ => format!("SELECT * FROM {table}"),
            });
        }
        // The privileges in force, which the grant tables alone do not prove.
        let accounts = self.accounts("TRUE").await?;
        queries.extend(accounts.iter().map(|account| format!("{SHOW_GRANTS}{account}")));
        Ok(queries)
    }

    async fn accounts(&mut self, condition: &str) -> Result<Vec<String>> {
        let query = format!(
            "SELECT user, host FROM mysql.user WHERE user NOT IN ({SYSTEM_USERS}) AND {condition}"
        );
        let account = |(user, host): (String, String)| match host.is_empty() {
            true => quote(&user),
            false => format!("{}@{}", quote(&user), quote(&host)),
        };
        Ok(self.conn.query_map(query, account).await?)
    }

    /// Statements that drop all databases and accounts but the system's.
    pub async fn drop_statements(&mut self, flavor: Flavor) -> Result<Vec<String>> {
        let schemas = format!(
            "SELECT schema_name FROM information_schema.schemata \
             WHERE schema_name NOT IN ({SYSTEM_SCHEMAS})"
        );
        let drop = |name: String| format!("DROP DATABASE {}", quote(&name));
        let mut statements = self.conn.query_map(schemas, drop).await?;
        let kinds: &[(&str, &str)] = match flavor {
            Flavor::Mariadb => &[("USER", "is_role = 'N'"), ("ROLE", "is_role = 'Y'")],
            Flavor::Mysql => &[("USER", "TRUE")],
        };
        for (kind, condition) in kinds {
            let accounts = self.accounts(condition).await?;
            if !accounts.is_empty() {
                statements.push(format!("DROP {kind} {}", accounts.join(", ")));
            }
        }
        Ok(statements)
    }
}

async fn connect(server: &Server) -> Result<Conn> {
    let mut conn = sql::connect(server).await?;
    conn.query_drop("SET NAMES utf8mb4, time_zone = '+00:00', sql_mode = '', sql_log_bin = 0")
        .await?;
    Ok(conn)
}

/// Without what a copy has of its own: a replica's settings, and when its programs were created.
/// As with mysqldump, an event that is disabled takes its database's present collation, and SHOW CREATE escapes a
/// comment's backslashes even under NO_BACKSLASH_ESCAPES.
pub fn as_copied(mut snapshot: Snapshot) -> Snapshot {
    snapshot.retain(|query, _| !query.contains(REPLICAS_ONLY));
    // Each server began with a salt of its own.
    snapshot.values_mut().for_each(|lines| lines.retain(|line| !line.contains(" User=\"player\"")));
    for line in snapshot.values_mut().flatten() {
        let mut own = vec!["created", "modified", "last_altered", "CREATED", "LAST_ALTERED"];
        if line.to_lowercase().starts_with("event_schema=") {
            // The caller compares the bytes that MariaDB runs. ALTER EVENT in another character set leaves this text stale.
            own.extend(["database_collation", "DATABASE_COLLATION", "event_definition"]);
        }
        if line.contains("NO_BACKSLASH_ESCAPES") {
            own.extend(["event_comment", "EVENT_COMMENT"]);
        }
        for name in own {
            if let Some((before, rest)) = line.split_once(&format!(" {name}=\"")) {
                *line = format!("{before}{}", rest.split_once('"').unwrap_or_default().1);
            }
        }
    }
    snapshot
}

fn quote(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

/// Different bytes give different text.
fn text(value: Option<&Value>) -> String {
    match value {
        Some(Value::Bytes(bytes)) => match std::str::from_utf8(bytes) {
            Ok(text) => format!("{text:?}"),
            Err(_) => format!("0x{}", hex::encode(bytes)),
        },
        _ => "NULL".to_owned(),
    }
}

fn lines(rows: &[Row]) -> Vec<String> {
    let line = |row: &Row| {
        let columns = row.columns_ref().iter().enumerate();
        let fields = columns.map(|(at, column)| [column.name_str().into(), text(row.as_ref(at))]);
        fields.map(|field| field.join("=")).collect::<Vec<_>>().join(" ")
    };
    let mut lines: Vec<String> = rows.iter().map(line).collect();
    lines.sort_unstable();
    lines
}

/// For a MariaDB role that is its own administrator, only the grants made to the role itself. The server stops listing
/// inherited grants when it meets that cycle, and where it meets it depends on the order of a hash table: an unrelated
/// CREATE USER changes the source's own list. The inherited roles are compared by their own queries.
fn grants(query: &str, mut rows: Vec<Row>) -> Vec<String> {
    let account = query.trim_start_matches(SHOW_GRANTS);
    let grant = |row: &Row| {
        String::from_utf8_lossy(&row.get::<Vec<u8>, _>(0).unwrap_or_default()).into_owned()
    };
    let cycle = format!("GRANT {account} TO {account} WITH ADMIN OPTION");
    if rows.iter().any(|row| grant(row) == cycle) {
        rows.retain(|row| grant(row).contains(&format!(" TO {account}")));
    }
    lines(&rows)
}

/// Without the AUTO_INCREMENT counter, which also counts rows that were rolled back.
fn definition(rows: &[Row]) -> Vec<String> {
    let bytes = rows.first().and_then(|row| row.get::<Vec<u8>, _>(1)).unwrap_or_default();
    let line = |line: &[u8]| {
        let words = line.split(|byte| *byte == b' ');
        let kept: Vec<&[u8]> = words.filter(|word| !word.starts_with(b"AUTO_INCREMENT=")).collect();
        text(Some(&Value::Bytes(kept.join(&b' '))))
    };
    bytes.split(|byte| *byte == b'\n').map(line).collect()
}

/// The results in which `found` equals neither `expected` nor `source`. Without `source`, `expected` is the source.
pub fn difference(
    found: &Snapshot,
    expected: &Snapshot,
    source: Option<&Snapshot>,
) -> Option<String> {
    let mut report = String::new();
    for query in found.keys().chain(expected.keys()).collect::<BTreeSet<_>>() {
        let (found, expected) = (found.get(query), expected.get(query));
        let excused = match source {
            Some(source) => !query.contains(REPLICAS_ONLY) && found == source.get(query),
            // After CREATE ... SELECT in row format, a replica's definition names collations that the source's implies.
            None => query.contains(REPLICAS_ONLY) || query.starts_with("SHOW CREATE"),
        };
        if found == expected || excused {
            continue;
        }
        let (plus, minus) = (found.map(Vec::len), expected.map(Vec::len));
        report += &format!("\n{query}: lines +{plus:?} -{minus:?}");
        for (sign, these, those) in [('+', found, expected), ('-', expected, found)] {
            let extra = these.into_iter().flatten();
            let extra = extra.filter(|line| !those.is_some_and(|those| those.contains(line)));
            report.extend(extra.take(SHOWN_MAX).map(|line| format!("\n  {sign} {line}")));
        }
    }
    (!report.is_empty()).then_some(report)
}

#[test]
fn a_replica_must_equal_the_native_replica_or_the_source() {
    let of = |query: &str, rows: &[&str]| {
        Snapshot::from([(query.to_owned(), rows.iter().map(|row| (*row).to_owned()).collect())])
    };
    let (native, source) = (of("t", &["1"]), of("t", &["2"]));
    let differs = |ours: &Snapshot| difference(ours, &native, Some(&source)).is_some();
    assert!(!differs(&native) && !differs(&source));
    for wrong in [of("t", &["3"]), of("t", &["1", "1"]), of("t", &[]), Snapshot::new()] {
        assert!(differs(&wrong), "{wrong:?}");
    }
    let (native, source) = (of(REPLICAS_ONLY, &["disabled"]), of(REPLICAS_ONLY, &["enabled"]));
    assert!(difference(&source, &native, Some(&source)).is_some());
    assert!(difference(&native, &source, None).is_none());
}
