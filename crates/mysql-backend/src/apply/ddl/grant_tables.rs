//! FLUSH PRIVILEGES that keeps the privileges in force as they are.
//!
//! A server's grant tables can differ from what it holds in memory, so a plain FLUSH PRIVILEGES would take from this
//! replica what the source still grants. Such rows are corrected while the server reads them:
//!
//! - The servers write the UTF-8 bytes of a name to `mysql.procs_priv` as latin1 text.
//! - MariaDB does not write a changed grant option to `mysql.proxies_priv`.
//! - MariaDB's roles: see [`role_mappings`].

use plimsoll_mysql::server::{Error, Flavor, Row, Session, quote, text};
use plimsoll_mysql::sql::quoted;

use super::in_force::{Correction, account, grants, unquoted};
use super::role_mappings;

const NAMES: [&str; 4] = ["Host", "Db", "User", "Routine_name"];

/// The key of a row of `mysql.procs_priv`.
#[derive(PartialEq, Eq)]
struct Key {
    /// In the order of [`NAMES`].
    names: [String; 4],
    kind: String,
}

impl Key {
    /// The stored key and the real one. `row` has the type, the names, and the names' latin1 bytes.
    fn stored_and_real(row: &Row) -> (Key, Key) {
        let real = |column: usize| {
            let bytes = row.get(5 + column).cloned().flatten().unwrap_or_default();
            let name = String::from_utf8(bytes).ok().filter(|name| !name.is_ascii());
            name.unwrap_or_else(|| text(row, 1 + column))
        };
        let stored = std::array::from_fn(|column| text(row, 1 + column));
        let key = |names| Key { names, kind: text(row, 0) };
        (key(stored), key(std::array::from_fn(real)))
    }

    fn equations(&self, separator: &str) -> String {
        let names = NAMES.iter().zip(&self.names);
        let names: String =
            names.map(|(column, name)| format!("{column}={}{separator}", quote(name))).collect();
        format!("{names}Routine_type={}", quote(&self.kind))
    }

    fn condition(&self) -> String {
        self.equations(" AND ")
    }

    fn change_to(&self, new: &Key) -> String {
        let (new, old) = (new.equations(","), self.condition());
        format!("UPDATE IGNORE mysql.procs_priv SET {new},Timestamp=Timestamp WHERE {old}")
    }

    fn copy_to(&self, new: &Key) -> String {
        format!(
            "INSERT IGNORE INTO mysql.procs_priv ({},Routine_type,Proc_priv) \
             SELECT {},Routine_type,Proc_priv FROM mysql.procs_priv WHERE {}",
            NAMES.join(","),
            new.names.each_ref().map(|name| quote(name)).join(","),
            self.condition()
        )
    }

    async fn is_in_force(&self, session: &mut Session) -> Result<bool, Error> {
        let [host, database, user, routine] = &self.names;
        let (account, database, routine) = (account(user, host), quoted(database), quoted(routine));
        // The server shows a routine's name in lower case.
        let wanted = format!(" ON {} {database}.{routine} TO {account}", self.kind).to_lowercase();
        let grants = grants(session, &account).await?;
        Ok(grants.iter().any(|grant| grant.to_lowercase().contains(&wanted)))
    }
}

async fn routine_corrections(session: &mut Session) -> Result<Vec<Correction>, Error> {
    let names = NAMES.join(",");
    let bytes = NAMES.map(|name| format!("CAST(CONVERT({name} USING latin1) AS BINARY)")).join(",");
    let non_ascii = format!(
        "SELECT Routine_type,{names},{bytes} FROM mysql.procs_priv \
         WHERE LENGTH(CONCAT({names}))>CHAR_LENGTH(CONCAT({names}))"
    );
    let mut corrections = Vec::new();
    for (stored, real) in session.rows(non_ascii).await?.iter().map(Key::stored_and_real) {
        if stored == real || !real.is_in_force(session).await? {
            continue;
        }
        // An earlier FLUSH PRIVILEGES or a restart has put the stored names in force.
        corrections.push(match stored.is_in_force(session).await? {
            true => {
                let delete = format!("DELETE FROM mysql.procs_priv WHERE {}", real.condition());
                (stored.copy_to(&real), delete)
            }
            false => (stored.change_to(&real), real.change_to(&stored)),
        });
    }
    Ok(corrections)
}

async fn proxy_corrections(session: &mut Session) -> Result<Vec<Correction>, Error> {
    let all = "SELECT User,Host,Proxied_user,Proxied_host,With_grant FROM mysql.proxies_priv";
    let mut corrections = Vec::new();
    for row in session.rows(all).await? {
        let key: [String; 4] = std::array::from_fn(|column| text(&row, column));
        let [user, host, proxied_user, proxied_host] = &key;
        let stored = text(&row, 4) != "0";
        let option = if stored { "" } else { " WITH GRANT OPTION" };
        let opposite = unquoted(&format!(
            "GRANT PROXY ON {proxied_user}@{proxied_host} TO {user}@{host}{option}"
        ));
        if grants(session, &account(user, host)).await?.iter().any(|it| unquoted(it) == opposite) {
            let set = |option: bool| {
                format!(
                    "UPDATE mysql.proxies_priv SET With_grant={option},Timestamp=Timestamp \
                     WHERE (User,Host,Proxied_user,Proxied_host)=({})",
                    key.each_ref().map(|part| quote(part)).join(",")
                )
            };
            corrections.push((set(!stored), set(stored)));
        }
    }
    Ok(corrections)
}

/// Has the server read its grant tables again. The session must not write to the binlog.
pub async fn flush(session: &mut Session) -> Result<(), Error> {
    let mut corrections = routine_corrections(session).await?;
    let is_mariadb = session.flavor() == Flavor::Mariadb;
    if is_mariadb {
        corrections.extend(proxy_corrections(session).await?);
        corrections.extend(role_mappings::corrections(session).await?);
    }
    let mut undo = Vec::new();
    let flushed = async {
        for (change, back) in corrections {
            if session.execute_unbounded(change).await? == [1] {
                undo.push(back);
            }
        }
        session.execute_unbounded("FLUSH PRIVILEGES").await.map(drop)
    };
    let flushed = flushed.await;
    for back in undo {
        session.execute_unbounded(back).await?;
    }
    flushed?;
    if is_mariadb { role_mappings::restore_inherited(session).await } else { Ok(()) }
}
