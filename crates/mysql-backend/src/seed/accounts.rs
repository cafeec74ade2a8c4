//! Loads the donor's accounts, roles and grants, and leaves those that belong to this installation.

use std::collections::BTreeSet;

use plimsoll_mysql::server::{Flavor, Session, quote, quote_bytes, text};

use super::objects::run;
use crate::snapshot::{Blob, Error, GrantTable, grant_tables, quoted};

/// Made by the server, its package or its container image.
const SYSTEM_USERS: [&str; 6] = [
    "debian-sys-maint",
    "healthcheck",
    "mariadb.sys",
    "mysql.infoschema",
    "mysql.session",
    "mysql.sys",
];
/// Their rows name a role too, which must exist. So they are replaced for this installation's accounts as well.
const ROLE_TABLES: [&str; 3] = ["roles_mapping", "role_edges", "default_roles"];
/// Rows of one statement.
const ROWS: usize = 100;

/// User and host.
type Account = (String, String);

/// Whether the account belongs to the server's installation on `hostname`, so that each server has its own.
pub fn is_installation_account(user: &str, host: &str, hostname: &str) -> bool {
    let here =
        ["localhost", "127.0.0.1", "::1", hostname].iter().any(|it| it.eq_ignore_ascii_case(host));
    SYSTEM_USERS.contains(&user) || here && matches!(user, "root" | "mysql")
}

/// Whose account it is.
struct Owners {
    agent: String,
    /// This installation's own accounts.
    local: BTreeSet<Account>,
}

impl Owners {
    /// Another account with the agent's name, or an anonymous one, could capture the agent's logins.
    fn keeps(&self, table: &str, account: &Account) -> bool {
        account.0 == self.agent
            || account.0.is_empty()
            || !ROLE_TABLES.contains(&table) && self.local.contains(account)
    }
}

fn key_columns(table: &str) -> [&'static str; 2] {
    if table == "role_edges" { ["TO_USER", "TO_HOST"] } else { ["User", "Host"] }
}

fn account_of(table: &GrantTable, row: &[Option<Blob>]) -> Account {
    let [user, host] = key_columns(&table.name).map(|name| {
        let at = table.columns.iter().position(|column| column.eq_ignore_ascii_case(name));
        let value = at.and_then(|at| row.get(at)?.as_ref());
        value.map(|value| String::from_utf8_lossy(&value.0).into_owned()).unwrap_or_default()
    });
    (user, host)
}

async fn accounts_in(session: &mut Session, table: &str) -> Result<BTreeSet<Account>, Error> {
    let rows =
        session.rows(format!("SELECT {} FROM mysql.{table}", key_columns(table).join(","))).await?;
    Ok(rows.iter().map(|row| (text(row, 0), text(row, 1))).collect())
}

fn literal(value: Option<&Blob>) -> String {
    match value.map(|value| (std::str::from_utf8(&value.0), value)) {
        None => "NULL".to_owned(),
        Some((Ok(text), _)) => quote(text),
        Some((Err(_), value)) => quote_bytes(&value.0),
    }
}

/// An account that the donor lacks stays if it `keeps` that user.
pub(super) async fn replace(
    session: &mut Session,
    tables: &[GrantTable],
    keeps: impl Fn(&str) -> bool,
) -> Result<(), Error> {
    let names = grant_tables(session.flavor());
    if !tables.iter().map(|table| table.name.as_str()).eq(names.iter().copied()) {
        return Err(Error::Failed(
            "the donor has sent other grant tables than this server has".to_owned(),
        ));
    }
    if session.flavor() == Flavor::Mariadb {
        // They are Aria tables, which a full disk can leave marked as crashed.
        for name in &names {
            let checked = session.rows(format!("CHECK TABLE mysql.{name}")).await?;
            if checked.last().is_none_or(|row| text(row, 3) != "OK") {
                session.rows(format!("REPAIR NO_WRITE_TO_BINLOG TABLE mysql.{name}")).await?;
            }
        }
    }
    let me = session.row("SELECT CURRENT_USER(), @@hostname").await?;
    let (current, hostname) = (text(&me, 0), text(&me, 1));
    let mut local = accounts_in(session, names[0]).await?;
    local.retain(|(user, host)| is_installation_account(user, host, &hostname));
    let owners =
        Owners { agent: current.rsplit_once('@').map_or("", |(user, _)| user).to_owned(), local };
    let incoming: BTreeSet<Account> =
        tables[0].rows.iter().map(|row| account_of(&tables[0], row)).collect();
    for table in tables {
        let (name, action) = (table.name.as_str(), format!("load mysql.{}", table.name));
        let mut old = Vec::from_iter(accounts_in(session, name).await?);
        old.retain(|account| {
            !owners.keeps(name, account) && (!keeps(&account.0) || incoming.contains(account))
        });
        for accounts in old.chunks(ROWS) {
            let list: Vec<String> = accounts
                .iter()
                .map(|(user, host)| format!("({},{})", quote(user), quote(host)))
                .collect();
            let key = key_columns(name).join(",");
            run(
                session,
                format!("DELETE FROM mysql.{name} WHERE ({key}) IN ({})", list.join(",")),
                &action,
            )
            .await?;
        }
        let here = GrantTable::columns_of(session, name).await?;
        let shared: Vec<(usize, &String)> =
            table.columns.iter().enumerate().filter(|(_, it)| here.contains(it)).collect();
        let columns: Vec<String> = shared.iter().map(|(_, column)| quoted(column)).collect();
        let values = |row: &Vec<Option<Blob>>| {
            let values: Vec<String> = shared
                .iter()
                .map(|(at, _)| literal(row.get(*at).and_then(Option::as_ref)))
                .collect();
            format!("({})", values.join(","))
        };
        let new = table.rows.iter().filter(|row| !owners.keeps(name, &account_of(table, row)));
        for rows in new.map(values).collect::<Vec<_>>().chunks(ROWS) {
            run(
                session,
                format!(
                    "REPLACE INTO mysql.{name} ({}) VALUES {}",
                    columns.join(","),
                    rows.join(",")
                ),
                &action,
            )
            .await?;
        }
    }
    reload(session).await
}

pub(super) async fn reload(session: &mut Session) -> Result<(), Error> {
    run(session, "FLUSH NO_WRITE_TO_BINLOG PRIVILEGES", "reload the grant tables").await
}
