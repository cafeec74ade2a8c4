//! Lets the definers of triggers and functions write on the `read_only` replica.
//!
//! Both flavors check `read_only` against the definer inside a stored program, and exempt only their own replication
//! threads. So the definer gets the privilege for a moment, in a form that its open sessions do not pick up: a global
//! privilege on MariaDB, a default role on MySQL. The account is locked meanwhile, because a new session would.

use std::time::Duration;

use plimsoll_mysql::server::{Error, Flavor, Session, quote, text};

use crate::apply::ddl::overrides::objects::{Change, account};

/// The role that carries the privilege on MySQL.
const ROLE: &str = "plimsoll_definer";
/// A login takes a few milliseconds, but a stalled one must not hold up the replica.
const LOGIN_WAIT: Duration = Duration::from_secs(1);
const LOGIN_POLL: Duration = Duration::from_millis(2);

/// An account that is subject to `read_only`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Definer {
    user: String,
    host: String,
}

impl Definer {
    /// The account that the server uses for `user@host`. `None` if there is none or it needs no help, and for a role,
    /// whose privileges would reach sessions that no account lock keeps out.
    pub async fn restricted(session: &mut Session, name: &str) -> Result<Option<Definer>, Error> {
        let Some((user, host)) = name.rsplit_once('@').filter(|(_, host)| !host.is_empty()) else {
            return Ok(None);
        };
        // After an upgrade of MariaDB, the `mysql.user` view may have a collation that conflicts with the session's.
        let excluded = match session.flavor() {
            Flavor::Mariadb => {
                "BINARY is_role='Y' OR BINARY CONCAT('''',User,'''@''',Host,'''') IN \
                 (SELECT GRANTEE FROM information_schema.USER_PRIVILEGES WHERE \
                 PRIVILEGE_TYPE='READ_ONLY ADMIN' OR PRIVILEGE_TYPE='SUPER' /*M!101100 AND FALSE */)"
            }
            Flavor::Mysql => {
                "Super_priv='Y' OR EXISTS (SELECT 1 FROM mysql.global_grants g \
                 WHERE g.USER=u.User AND g.HOST=u.Host AND PRIV='CONNECTION_ADMIN') \
                 OR EXISTS (SELECT 1 FROM mysql.role_edges WHERE FROM_USER=u.User AND FROM_HOST=u.Host)"
            }
        };
        // Without an exact match, the server takes the most specific host pattern.
        let (name, pattern) = (quote(user), quote(host));
        let sql = format!(
            "SELECT Host,{excluded} FROM mysql.user u WHERE User={name} AND {pattern} LIKE Host \
             ORDER BY Host={pattern} DESC,LENGTH(Host) DESC LIMIT 1"
        );
        let row = session.row(sql).await?;
        Ok((text(&row, 1) == "0").then(|| Definer { user: user.to_owned(), host: text(&row, 0) }))
    }

    fn name(&self) -> String {
        account(&self.user, &self.host)
    }

    fn condition(&self) -> String {
        format!("User={} AND Host={}", quote(&self.user), quote(&self.host))
    }

    /// What granting it the privilege will change about it.
    async fn changes(&self, session: &mut Session) -> Result<Vec<Change>, Error> {
        let (flavor, this) = (session.flavor(), self.condition());
        let locked = match flavor {
            Flavor::Mariadb => format!(
                "SELECT JSON_EXTRACT(Priv,'$.account_locked') FROM mysql.global_priv WHERE {this}"
            ),
            Flavor::Mysql => format!("SELECT account_locked FROM mysql.user WHERE {this}"),
        };
        let mut changes = match session.value(locked).await?.as_deref() {
            Some("true" | "Y") => Vec::new(),
            Some(_) => vec![Change::Lock],
            None => vec![Change::Lock, Change::LockAttribute],
        };
        changes.extend((flavor == Flavor::Mariadb).then_some(Change::Privilege));
        Ok(changes)
    }

    async fn add_default_role(&self, session: &mut Session) -> Result<(), Error> {
        let sql = format!(
            "SELECT DEFAULT_ROLE_USER,DEFAULT_ROLE_HOST FROM mysql.default_roles WHERE {}",
            self.condition()
        );
        let rows = session.rows(sql).await?;
        let own: String =
            rows.iter().map(|row| account(&text(row, 0), &text(row, 1)) + ",").collect();
        let name = self.name();
        let sql = format!("GRANT {ROLE} TO {name};SET DEFAULT ROLE {own}{ROLE} TO {name}");
        session.execute_unbounded(sql).await.map(drop)
    }
}

/// Records the changes, locks the accounts and grants the privilege.
pub async fn bypass_read_only(session: &mut Session, definers: &[Definer]) -> Result<(), Error> {
    let (flavor, mut sql) = (session.flavor(), vec!["BEGIN".to_owned()]);
    for definer in definers {
        let changes = definer.changes(session).await?;
        sql.extend(changes.iter().map(|change| change.record(&definer.user, &definer.host)));
    }
    sql.extend((flavor == Flavor::Mysql).then(|| Change::Role.record(ROLE, "%")));
    sql.push("COMMIT".to_owned());
    session.execute_unbounded(std::mem::take(&mut sql).join(";")).await?;
    // MariaDB's accounts are not in InnoDB, so they could survive a crash that loses an unflushed record.
    plimsoll_mysql::server::flushes::flush_redo(session).await?;
    sql.push(if flavor == Flavor::Mariadb { "FLUSH LOCAL ENGINE LOGS" } else { "DO 0" }.to_owned());
    sql.extend(definers.iter().map(|it| format!("ALTER USER {} ACCOUNT LOCK", it.name())));
    session.execute_unbounded(sql.join(";")).await?;
    wait_for_logins(session).await?;
    if flavor == Flavor::Mysql {
        let sql = format!("CREATE ROLE {ROLE};GRANT CONNECTION_ADMIN ON *.* TO {ROLE}");
        session.execute_unbounded(sql).await?;
    }
    for definer in definers {
        match flavor {
            Flavor::Mysql => definer.add_default_role(session).await?,
            Flavor::Mariadb => {
                let sql = format!("GRANT READ_ONLY ADMIN ON *.* TO {}", definer.name());
                session.execute_unbounded(sql).await?;
            }
        }
    }
    Ok(())
}

/// A login checks the lock on an early copy of its account, but reads roles and their privileges at its end.
async fn wait_for_logins(session: &mut Session) -> Result<(), Error> {
    const LOGINS: &str = "SELECT MAX(ID) FROM information_schema.PROCESSLIST \
                          WHERE COMMAND='Connect' AND USER<>'system user'";
    let deadline = tokio::time::Instant::now() + LOGIN_WAIT;
    let mut newest = session.value(LOGINS).await?;
    while let Some(id) = newest.filter(|_| tokio::time::Instant::now() < deadline) {
        tokio::time::sleep(LOGIN_POLL).await;
        newest = session.value(format!("{LOGINS} AND ID<={id}")).await?;
    }
    Ok(())
}
