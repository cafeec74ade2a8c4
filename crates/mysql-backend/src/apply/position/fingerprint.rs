//! A digest of what a statement may change. After a crash, it shows whether the statement ran.
//!
//! Most statements need only the definitions in their [`Scope`]. The others get a digest of the whole catalog, with
//! InnoDB's table ids, because RENAME's swap and EXCHANGE PARTITION leave the same definitions behind. Nothing but the
//! applier changes a replica, so more than the statement names does no harm.

use std::collections::BTreeSet;

use plimsoll_mysql::server::{self, Flavor, Row, Session, quote, quote_name, text};
use ring::digest::{Context, SHA256};

use crate::apply::Error;
use crate::apply::ddl::charset::Charset;
use crate::apply::ddl::scope::{AccountName, Scope};
use crate::apply::table_name::TableName;

/// Up to 64 ASCII characters.
pub type Fingerprint = String;

const NO_SUCH_TABLE: u16 = 1146;
/// No such database, table, routine, trigger or event.
const MISSING: [u16; 5] = [1049, NO_SUCH_TABLE, 1305, 1360, 1539];

/// The account and privilege tables of both flavors. A missing one gives NULL.
const ACCOUNTS: &str = "CHECKSUM TABLE mysql.user,mysql.global_priv,mysql.db,mysql.tables_priv,\
    mysql.columns_priv,mysql.procs_priv,mysql.proxies_priv,mysql.roles_mapping,mysql.role_edges,\
    mysql.default_roles,mysql.global_grants,mysql.servers,mysql.func";

/// The tables with an account's privileges, and the prefix of their user and host columns.
const PRIVILEGES: [(&str, &str); 5] = [
    ("db", ""),
    ("tables_priv", ""),
    ("columns_priv", ""),
    ("procs_priv", ""),
    ("proxies_priv", ""),
];
const MARIADB_PRIVILEGES: &[(&str, &str)] = &[("roles_mapping", "")];
const MYSQL_PRIVILEGES: &[(&str, &str)] = &[("global_grants", ""), ("role_edges", "TO_")];

const ROUTINE: &[&str] = &["PROCEDURE", "FUNCTION", "PACKAGE"];

/// Keywords, and the columns, table and name column of `information_schema` to read for a statement that has one of
/// them. MariaDB answers by opening every routine or table on the server.
const DEFINITIONS: [(&[&str], &str, &str, &str); 5] = [
    (&["DATABASE", "SCHEMA"], "*", "SCHEMATA", "SCHEMA_NAME"),
    (
        ROUTINE,
        "ROUTINE_SCHEMA,ROUTINE_NAME,ROUTINE_TYPE,ROUTINE_DEFINITION,SQL_MODE,DEFINER,LAST_ALTERED",
        "ROUTINES",
        "ROUTINE_NAME",
    ),
    (ROUTINE, "*", "PARAMETERS", "SPECIFIC_NAME"),
    (&["TRIGGER"], "*", "TRIGGERS", "TRIGGER_NAME"),
    (
        &["EVENT"],
        "EVENT_SCHEMA,EVENT_NAME,EVENT_DEFINITION,INTERVAL_VALUE,INTERVAL_FIELD,EXECUTE_AT,STARTS,\
         ENDS,SQL_MODE,DEFINER,EVENT_COMMENT,LAST_ALTERED",
        "EVENTS",
        "EVENT_NAME",
    ),
];

/// Further objects of MySQL, each listed for the statements that have its keyword.
const MYSQL_OBJECTS: [(&str, &str); 2] = [
    (
        "TABLESPACE",
        "SELECT NAME FROM information_schema.INNODB_TABLESPACES WHERE SPACE_TYPE <> 'Single'",
    ),
    ("REFERENCE", "SELECT SRS_ID FROM information_schema.ST_SPATIAL_REFERENCE_SYSTEMS"),
];

/// Starts a fingerprint that has row counts. The first release wrote hexadecimal digits only, and scanned every
/// named table outside InnoDB.
const WITHOUT_SCANS: char = 'n';
/// Starts the fingerprint of a [`Scope`].
pub const SCOPED: char = 's';

/// The agent's tables in the first release. An upgrade adds others, which is no statement's doing.
const FIRST_TABLES: &str = "'plimsoll/checkpoint','plimsoll/intent','plimsoll/undone','plimsoll/xa_parked',\
    'plimsoll/identity','plimsoll/canary','plimsoll/requests'";

/// Whether the first release wrote this fingerprint.
pub fn is_of_first_release(fingerprint: &str) -> bool {
    !fingerprint.starts_with([WITHOUT_SCANS, SCOPED])
}

/// The definitions in `scope`, at a cost that does not depend on other objects. `database` is the event's.
///
/// # Errors
/// Also if the server cannot show one of them.
pub(in crate::apply) async fn of_scope(
    session: &mut Session,
    scope: Scope,
    charset: Charset,
    database: &[u8],
) -> Result<Fingerprint, server::Error> {
    let mut sum = Sum::new();
    match scope {
        Scope::GrantTables => sum.add(session.rows(ACCOUNTS).await?),
        Scope::Accounts { names, privileges } => {
            add_accounts(session, names, privileges, &mut sum).await?;
        }
        Scope::Database => sum.add(show_create(session, "DATABASE", &quote_name(database)).await?),
        Scope::Objects(kind, names) => {
            for name in names {
                let schema = match name.database {
                    Some(named) => charset.decode(session, named).await?,
                    None => String::from_utf8_lossy(database).into_owned(),
                };
                let name = charset.decode(session, name.name).await?;
                sum.add(definition(session, kind, &schema, &name).await?);
            }
            if kind == "FUNCTION" {
                // It may be a loadable one.
                sum.add(session.rows("SELECT * FROM mysql.func").await?);
            }
        }
    }
    Ok(format!("{SCOPED}{}", &sum.finish()[1..]))
}

/// Reads the tables, because SHOW GRANTS may order a list of columns differently after a restart.
async fn add_accounts(
    session: &mut Session,
    names: Vec<AccountName>,
    privileges: bool,
    sum: &mut Sum,
) -> Result<(), server::Error> {
    // A name without a host has `%`, or none if it is a MariaDB role.
    let (mut users, mut hosts) = (Vec::new(), BTreeSet::from([quote("%"), quote("")]));
    for AccountName { user, host } in names {
        users.push(quote(&user));
        let host = host.unwrap_or_default();
        hosts.extend([quote(&host.to_ascii_lowercase()), quote(&host)]);
    }
    let (users, hosts) = (users.join(","), Vec::from_iter(hosts).join(","));
    let (accounts, of_flavor) = match session.flavor() {
        Flavor::Mariadb => (("global_priv", ""), MARIADB_PRIVILEGES),
        Flavor::Mysql => (("user", ""), MYSQL_PRIVILEGES),
    };
    let others = PRIVILEGES.iter().chain(of_flavor).filter(|_| privileges);
    let tables: Vec<(&str, &str)> = std::iter::once(accounts).chain(others.copied()).collect();
    for (table, to) in tables {
        let filter = format!("{to}Host IN ({hosts}) AND {to}User IN ({users})");
        sum.add(session.rows(format!("SELECT * FROM mysql.{table} WHERE {filter}")).await?);
    }
    Ok(())
}

async fn definition(
    session: &mut Session,
    kind: &str,
    schema: &str,
    name: &str,
) -> Result<Vec<Row>, server::Error> {
    let quoted = [schema, name].map(|part| quote_name(part.as_bytes())).join(&b'.');
    let mut rows = show_create(session, kind, &quoted).await?;
    if kind != "TABLE" {
        return Ok(rows);
    }
    if rows.first().is_some_and(|row| row.len() > 2) {
        return session.rows(view_query(schema, name)).await;
    }
    rows.iter_mut().flatten().flatten().for_each(without_counter);
    Ok(rows)
}

/// No rows if the object does not exist.
async fn show_create(
    session: &mut Session,
    kind: &str,
    quoted: &[u8],
) -> Result<Vec<Row>, server::Error> {
    match session.rows([format!("SHOW CREATE {kind} ").as_bytes(), quoted].concat()).await {
        Err(error) if error.number().is_some_and(|number| MISSING.contains(&number)) => {
            Ok(Vec::new())
        }
        rows => rows,
    }
}

/// SHOW CREATE writes a view's names relative to the session's default database.
fn view_query(schema: &str, view: &str) -> String {
    let filter = format!("TABLE_SCHEMA={} AND TABLE_NAME={}", quote(schema), quote(view));
    format!("SELECT * FROM information_schema.VIEWS WHERE {filter}")
}

/// Definitions of everything called one of `names`, in any database, and all InnoDB table ids. It is computed the
/// same way as `earlier`, the fingerprint that it will be compared with.
///
/// If the statement `changes_rows`, accounts are left out: letting a definer write can change its account's row for good.
///
/// # Errors
/// [`Error::Server`]; the account needs PROCESS.
pub async fn of_catalog(
    session: &mut Session,
    names: &BTreeSet<String>,
    earlier: Option<&str>,
    changes_rows: bool,
) -> Result<Fingerprint, Error> {
    let scans = earlier.is_some_and(is_of_first_release);
    let list = names.iter().map(|name| quote(name)).collect::<Vec<_>>().join(",");
    let list = if list.is_empty() { "''".to_owned() } else { list };
    let mut sum = Sum::new();
    // Tables of an ALTER that a crash interrupted are cleaned up at some time after the restart.
    let ids = match session.flavor() {
        Flavor::Mariadb => "INNODB_SYS_TABLES",
        Flavor::Mysql => "INNODB_TABLES",
    };
    let own = if scans { FIRST_TABLES } else { "''" };
    let ids = format!(
        "SELECT * FROM information_schema.{ids} WHERE NAME NOT LIKE '%/#sql%' \
         AND (NAME NOT LIKE 'plimsoll/%' OR NAME IN ({own}) OR SUBSTRING(NAME,10) IN ({named}))",
        named = if scans { "''" } else { list.as_str() }
    );
    let ids = session.rows(ids).await;
    sum.add(ids.map_err(|error| error.or_privilege("read InnoDB's table ids", "PROCESS"))?);
    let is_named = |word: &str| names.iter().any(|name| name.eq_ignore_ascii_case(word));
    for (keywords, columns, table, name) in DEFINITIONS {
        if !scans && !keywords.iter().any(|word| is_named(word)) {
            sum.add(Vec::new());
            continue;
        }
        let sql =
            format!("SELECT {columns} FROM information_schema.{table} WHERE {name} IN ({list})");
        sum.add(match session.rows(sql).await {
            // MariaDB, while a restored dump has dropped `mysql.proc` or `mysql.event`.
            Err(error) if error.number() == Some(NO_SUCH_TABLE) => Vec::new(),
            rows => rows?,
        });
    }
    let others = tables(session, &list, scans, &mut sum).await?;
    let (swaps, empties) = (is_named("RENAME") || is_named("EXCHANGE"), is_named("TRUNCATE"));
    if !scans && (swaps || empties) {
        sizes(session, &others, swaps, &mut sum).await?;
    }
    for (word, sql) in MYSQL_OBJECTS {
        if !scans && session.flavor() == Flavor::Mysql && is_named(word) {
            sum.add(session.rows(sql).await?);
        }
    }
    if scans || !changes_rows {
        sum.add(session.rows(ACCOUNTS).await?);
    }
    let digest = sum.finish();
    Ok(if scans { digest } else { format!("{WITHOUT_SCANS}{}", &digest[1..]) })
}

/// Stands in for InnoDB's table ids at other engines. Only tables that a statement `swaps`, and that have the same
/// number of rows, are scanned to tell them apart.
async fn sizes(
    session: &mut Session,
    tables: &[Vec<u8>],
    swaps: bool,
    sum: &mut Sum,
) -> Result<(), Error> {
    let mut counts = Vec::new();
    for name in tables {
        counts.push(
            session.rows([b"SELECT COUNT(*) FROM ", &name[..]].concat()).await.map_or_else(
                // The statement itself decides whether a table that cannot be read matters.
                |error| error.number().map(|_| Vec::new()).ok_or(error),
                Ok,
            )?,
        );
    }
    for (name, count) in tables.iter().zip(&counts) {
        sum.add(count.clone());
        if swaps && counts.iter().filter(|other| *other == count).count() > 1 {
            sum.add(session.rows([b"CHECKSUM TABLE ", &name[..]].concat()).await?);
        }
    }
    Ok(())
}

/// SHOW CREATE of each table and view of a name in `list`. Returns the quoted names of the tables outside InnoDB,
/// whose contents are added too if it `scans`.
async fn tables(
    session: &mut Session,
    list: &str,
    scans: bool,
    sum: &mut Sum,
) -> Result<Vec<Vec<u8>>, Error> {
    let mut others = Vec::new();
    let found = session
        .rows(format!(
            "SELECT TABLE_SCHEMA,TABLE_NAME,ENGINE FROM information_schema.TABLES \
             WHERE TABLE_NAME IN ({list}) AND TABLE_SCHEMA NOT IN \
             ('information_schema','performance_schema','sys','plimsoll') ORDER BY 1,2"
        ))
        .await?;
    for row in &found {
        let part = |column: usize| row.get(column).cloned().flatten().unwrap_or_default();
        let name = [quote_name(&part(0)), quote_name(&part(1))].join(&b'.');
        sum.add(vec![row.clone()]);
        let definition = match part(2).is_empty() && !scans {
            true => view_query(&text(row, 0), &text(row, 1)).into_bytes(),
            false => [b"SHOW CREATE TABLE ", &name[..]].concat(),
        };
        match session.rows(definition).await {
            Ok(mut rows) => {
                rows.iter_mut().flatten().flatten().for_each(without_counter);
                sum.add(rows);
            }
            // A view whose table is missing. The error is part of the fingerprint.
            Err(error) => match error.number() {
                Some(code) => sum.add(vec![vec![Some(code.to_le_bytes().to_vec())]]),
                None => return Err(error.into()),
            },
        }
        let engine = part(2);
        if !engine.is_empty() && !engine.eq_ignore_ascii_case(b"InnoDB") {
            if scans {
                sum.add(session.rows([b"CHECKSUM TABLE ", &name[..]].concat()).await?);
            }
            others.push(name);
        }
    }
    Ok(others)
}

/// Removes `AUTO_INCREMENT=n`. A crash may leave the counter higher or lower, and setting it twice is harmless.
fn without_counter(definition: &mut Vec<u8>) {
    const WORD: &[u8] = b" AUTO_INCREMENT=";
    let Some(at) = definition.windows(WORD.len()).rposition(|window| window == WORD) else {
        return;
    };
    let digits = definition[at + WORD.len()..].iter().take_while(|byte| byte.is_ascii_digit());
    let end = at + WORD.len() + digits.count();
    definition.drain(at..end);
}

/// The contents of `tables` by CHECKSUM TABLE, as the first release recorded them in an intent.
pub async fn of_contents(
    session: &mut Session,
    tables: &[TableName],
) -> Result<Fingerprint, Error> {
    let mut sum = Sum::new();
    for table in tables {
        let name = [quote_name(&table.database), quote_name(&table.table)].join(&b'.');
        sum.add(session.rows([b"CHECKSUM TABLE ", &name[..]].concat()).await?);
    }
    Ok(sum.finish())
}

struct Sum(Context);

impl Sum {
    fn new() -> Sum {
        Sum(Context::new(&SHA256))
    }

    /// Sorts the rows first, because the servers guarantee no order.
    fn add(&mut self, mut rows: Vec<Row>) {
        rows.sort();
        self.0.update(&(rows.len() as u64).to_le_bytes());
        for value in rows.iter().flatten() {
            match value {
                None => self.0.update(&[0]),
                Some(bytes) => {
                    self.0.update(&[1]);
                    self.0.update(&(bytes.len() as u64).to_le_bytes());
                    self.0.update(bytes);
                }
            }
        }
    }

    fn finish(self) -> Fingerprint {
        hex::encode(self.0.finish())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sum(rows: &[&[Option<&str>]]) -> Fingerprint {
        let mut sum = Sum::new();
        sum.add(
            rows.iter()
                .map(|row| row.iter().map(|v| v.map(|text| text.as_bytes().to_vec())).collect())
                .collect(),
        );
        sum.finish()
    }

    #[test]
    fn a_counter_is_no_part_of_a_definition() {
        let mut text = b"CREATE TABLE t (a int) ENGINE=InnoDB AUTO_INCREMENT=42 DEFAULT".to_vec();
        without_counter(&mut text);
        assert_eq!(text, b"CREATE TABLE t (a int) ENGINE=InnoDB DEFAULT");
    }

    #[test]
    fn order_does_not_matter_and_everything_else_does() {
        assert_eq!(sum(&[&[Some("a")], &[Some("b")]]), sum(&[&[Some("b")], &[Some("a")]]));
        assert_ne!(sum(&[&[Some("ab"), Some("c")]]), sum(&[&[Some("a"), Some("bc")]]));
        assert_ne!(sum(&[&[None]]), sum(&[&[Some("")]]));
        assert_eq!(sum(&[]).len(), 64);
    }
}
