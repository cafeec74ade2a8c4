//! Lifts, for one statement or transaction, a check that the source has already made and that would refuse the agent here.
//!
//! Each override is recorded in `plimsoll.intent` before it takes effect, so that the next session reverts it
//! after a crash. Nothing here reaches the binlog.

pub mod objects;

use plimsoll_mysql::server::{Error, Flavor, Session, quote, text};

use super::role_mappings::{ADMIN_ROLE, EMPTY_ROLE};
use super::{default_database, grant_tables};
use crate::apply::sql::statement::{Granted, Statement};

/// Marks the agent's temporary row in `mysql.proxies_priv`.
const GRANTOR: &str = "plimsoll override";
const ACCESS_DENIED: u16 = 1698;
const UNSAFE_ROUTINE: u16 = 1418;

/// A check to lift.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Override {
    /// MariaDB lets only a role's administrators grant it, whatever other privileges an account has.
    RoleAdmin,
    /// ALL PRIVILEGES does not include granting PROXY.
    Proxy,
    /// MariaDB logs SET PASSWORD with a hash, which `strict_password_validation` refuses.
    PasswordHashes,
    /// `log_bin_trust_function_creators` may be on at the source only.
    FunctionCreators,
    /// LOAD DATA LOCAL needs `local_infile`, which MySQL has off by default.
    LocalInfile,
    /// Changes to accounts and tables, which the caller records and makes: see [`objects`].
    Objects,
    /// MariaDB's `gtid_strict_mode` refuses a second transaction with the same sequence number.
    GtidOrder,
}

impl Override {
    const ALL: [Override; 7] = [
        Override::RoleAdmin,
        Override::Proxy,
        Override::PasswordHashes,
        Override::FunctionCreators,
        Override::LocalInfile,
        Override::Objects,
        Override::GtidOrder,
    ];

    /// The override for an error that the server raises before the statement has any effect.
    pub fn for_error(statement: &Statement<'_>, number: u16) -> Option<Override> {
        match (number, statement.granted(), statement.flavor) {
            (ACCESS_DENIED, Some(Granted::Role(_)), Flavor::Mariadb) => Some(Override::RoleAdmin),
            (ACCESS_DENIED, Some(Granted::Proxy), _) => Some(Override::Proxy),
            (UNSAFE_ROUTINE, ..) => Some(Override::FunctionCreators),
            _ => None,
        }
    }

    /// Its `id` and `kind` in `plimsoll.intent`.
    fn row(self) -> (u8, &'static str) {
        match self {
            Override::RoleAdmin => (2, "role-admin"),
            Override::Proxy => (3, "proxy"),
            Override::PasswordHashes => (4, "password-hashes"),
            Override::FunctionCreators => (5, "trust-functions"),
            Override::LocalInfile => (6, "local-infile"),
            Override::Objects => (7, "objects"),
            Override::GtidOrder => (8, "gtid-strict-mode"),
        }
    }

    /// Lifts the check. `role` is the role to administer.
    pub async fn enable(self, session: &mut Session, role: &str) -> Result<(), Error> {
        let (id, kind) = self.row();
        session
            .execute_unbounded(format!("REPLACE INTO plimsoll.intent VALUES ({id},0,'{kind}','')"))
            .await?;
        plimsoll_mysql::server::flushes::flush_redo(session).await?;
        let sql = match self {
            Override::RoleAdmin => format!(
                "CREATE ROLE {ADMIN_ROLE};INSERT INTO mysql.roles_mapping (Host,User,Role,Admin_option) \
                 VALUES ('','{ADMIN_ROLE}',{},'Y')",
                quote(role)
            ),
            Override::Proxy => format!(
                "INSERT IGNORE INTO mysql.proxies_priv (Host,User,Proxied_host,Proxied_user,With_grant,Grantor) \
                 SELECT Host,User,'','',1,'{GRANTOR}' FROM mysql.user \
                 WHERE CAST(CONCAT(User,'@',Host) AS BINARY)=CAST(CURRENT_USER() AS BINARY)"
            ),
            Override::PasswordHashes => "SET GLOBAL strict_password_validation=0".to_owned(),
            Override::FunctionCreators => "SET GLOBAL log_bin_trust_function_creators=1".to_owned(),
            Override::LocalInfile => "SET GLOBAL local_infile=1".to_owned(),
            Override::GtidOrder => "SET GLOBAL gtid_strict_mode=0".to_owned(),
            Override::Objects => return Ok(()),
        };
        session.execute_unbounded(sql).await?;
        if matches!(self, Override::RoleAdmin | Override::Proxy) {
            grant_tables::flush(session).await?;
        }
        Ok(())
    }

    /// Restores the check, and deletes its record.
    pub async fn revert(self, session: &mut Session) -> Result<(), Error> {
        if self == Override::Objects {
            objects::revert(session).await?;
        }
        session.execute_unbounded(self.reverting()).await?;
        if self == Override::Proxy {
            grant_tables::flush(session).await?;
        }
        let sql = format!("DELETE FROM plimsoll.intent WHERE id={}", self.row().0);
        session.execute_unbounded(sql).await.map(drop)
    }

    fn reverting(self) -> String {
        match self {
            Override::RoleAdmin => format!("DROP ROLE IF EXISTS {ADMIN_ROLE},{EMPTY_ROLE}"),
            Override::Proxy => {
                format!("DELETE FROM mysql.proxies_priv WHERE Grantor='{GRANTOR}'")
            }
            Override::PasswordHashes => "SET GLOBAL strict_password_validation=1".to_owned(),
            Override::FunctionCreators => "SET GLOBAL log_bin_trust_function_creators=0".to_owned(),
            Override::LocalInfile => "SET GLOBAL local_infile=0".to_owned(),
            Override::GtidOrder => "SET GLOBAL gtid_strict_mode=1".to_owned(),
            Override::Objects => "DELETE FROM plimsoll.overrides".to_owned(),
        }
    }
}

/// Whether the statement needs [`Override::PasswordHashes`]. Asked beforehand, because a statement for several
/// accounts would fail for some and take effect for the others.
pub async fn refuses_hashes(
    session: &mut Session,
    statement: &Statement<'_>,
) -> Result<bool, Error> {
    let sets_password = statement.does(&["SET"], &["PASSWORD"])
        || (statement.verb..statement.len()).any(|at| statement.is(at, &["IDENTIFIED"]));
    if statement.flavor != Flavor::Mariadb || !statement.is_about_accounts() || !sets_password {
        return Ok(false);
    }
    let sql = "SELECT 1 FROM information_schema.PLUGINS \
               WHERE PLUGIN_TYPE='PASSWORD VALIDATION' AND @@GLOBAL.strict_password_validation";
    Ok(session.value(sql).await?.is_some())
}

/// Reverts all recorded overrides and drops the placeholder database.
pub async fn revert(session: &mut Session) -> Result<(), Error> {
    let rows = session.rows("SELECT kind FROM plimsoll.intent WHERE id > 1").await?;
    for one in Override::ALL {
        if rows.iter().any(|row| text(row, 0) == one.row().1) {
            one.revert(session).await?;
        }
    }
    default_database::drop_placeholder(session).await
}
