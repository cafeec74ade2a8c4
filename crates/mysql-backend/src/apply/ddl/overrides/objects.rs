//! The overrides that change a particular account or table, each recorded in `plimsoll.overrides`.

use plimsoll_mysql::server::{Error, Session, quote, text};
use plimsoll_mysql::sql::quoted;

/// No such account, or no such grant: the change was never made.
const NOTHING_TO_REVOKE: [u16; 3] = [1133, 1141, 1269];

/// A temporary change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// MariaDB: an account has READ_ONLY ADMIN.
    Privilege,
    /// MySQL: a role exists.
    Role,
    /// An account is locked.
    Lock,
    /// MariaDB: an account's row has the `account_locked` attribute, which ACCOUNT UNLOCK leaves behind.
    LockAttribute,
    /// A trigger exists.
    Trigger,
}

impl Change {
    /// In the order of reverting: an account is unlocked only after it has lost the privilege.
    const ALL: [Change; 5] =
        [Change::Privilege, Change::Role, Change::Lock, Change::LockAttribute, Change::Trigger];

    fn kind(self) -> &'static str {
        match self {
            Change::Privilege => "read-only-admin",
            Change::Role => "role",
            Change::Lock => "account-lock",
            Change::LockAttribute => "lock-attribute",
            Change::Trigger => "trigger",
        }
    }

    /// The statement that records it. `scope` is an account's host or a trigger's database.
    pub fn record(self, name: &str, scope: &str) -> String {
        let (kind, name, scope) = (self.kind(), quote(name), quote(scope));
        format!("REPLACE INTO plimsoll.overrides VALUES ('{kind}',{name},{scope})")
    }

    fn reverting(self, name: &str, scope: &str) -> String {
        let account = account(name, scope);
        match self {
            Change::Privilege => format!("REVOKE READ_ONLY ADMIN ON *.* FROM {account}"),
            // This also removes it from each account's roles and default roles.
            Change::Role => format!("DROP ROLE IF EXISTS {account}"),
            Change::Lock => format!("ALTER USER IF EXISTS {account} ACCOUNT UNLOCK"),
            Change::LockAttribute => format!(
                "UPDATE mysql.global_priv SET Priv=REPLACE(Priv,',\"account_locked\":false','') \
                 WHERE User={} AND Host={}",
                quote(name),
                quote(scope)
            ),
            Change::Trigger => {
                format!("DROP TRIGGER IF EXISTS {}.{}", quoted(scope), quoted(name))
            }
        }
    }
}

/// A quoted account name.
pub fn account(user: &str, host: &str) -> String {
    format!("{}@{}", quoted(user), quoted(host))
}

/// Reverts the recorded changes, whether or not they were made.
pub(super) async fn revert(session: &mut Session) -> Result<(), Error> {
    let rows = session.rows("SELECT kind,name,scope FROM plimsoll.overrides").await?;
    for change in Change::ALL {
        for row in rows.iter().filter(|row| text(row, 0) == change.kind()) {
            let done =
                session.execute_unbounded(change.reverting(&text(row, 1), &text(row, 2))).await;
            match done {
                Err(error) if error.number().is_some_and(|it| NOTHING_TO_REVOKE.contains(&it)) => {}
                done => drop(done?),
            }
        }
    }
    Ok(())
}
