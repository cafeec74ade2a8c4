//! What a statement leaves in the grant tables because of who ran it: the grantor, and the privileges of a
//! routine's creator. Both steps can be repeated after a crash, and neither reaches the binlog.

use plimsoll_mysql::server::{Error, Flavor, Row, Session, quote, text};
use plimsoll_mysql::sql::quoted;

use super::charset::Charset;
use crate::apply::sql::statement::{Granted, Statement};

const ROUTINES: [&str; 3] = ["PROCEDURE", "FUNCTION", "PACKAGE"];

/// An account.
#[derive(Debug, Clone)]
pub struct Account {
    user: String,
    host: String,
}

impl Account {
    pub fn new((user, host): (&[u8], &[u8])) -> Account {
        let [user, host] = [user, host].map(|part| String::from_utf8_lossy(part).into_owned());
        Account { user, host }
    }

    /// Takes the agent's place as the grantor of the rows of `table` that match `condition`.
    async fn claim(
        &self,
        session: &mut Session,
        table: &str,
        condition: &str,
    ) -> Result<(), Error> {
        let grantor = quote(&format!("{}@{}", self.user, self.host));
        let sql = format!(
            "UPDATE mysql.{table} SET Grantor={grantor},Timestamp=Timestamp \
             WHERE Grantor=USER() AND {condition}"
        );
        session.execute_unbounded(sql).await.map(drop)
    }
}

/// Records `invoker` as the grantor of what a GRANT or REVOKE has changed.
pub async fn record_grantor(
    session: &mut Session,
    statement: &Statement<'_>,
    charset: Charset,
    invoker: &Account,
) -> Result<(), Error> {
    match statement.granted() {
        Some(Granted::Proxy) => invoker.claim(session, "proxies_priv", "TRUE").await,
        Some(Granted::Privileges(object)) if !statement.is_symbol(object.at.end - 1, b'*') => {
            let name = quote(&charset.decode(session, object.name).await?);
            let tables = format!("LOWER(Table_name)=LOWER({name})");
            invoker.claim(session, "tables_priv", &tables).await?;
            invoker.claim(session, "procs_priv", &of_routine(&name)).await
        }
        _ => Ok(()),
    }
}

/// Matches the `procs_priv` rows of a routine, given as a literal. MySQL stores a name's UTF-8 bytes as latin1 text.
fn of_routine(name: &str) -> String {
    format!(
        "(Routine_name={name} OR \
         CAST(CONVERT(Routine_name USING latin1) AS BINARY)=CAST({name} AS BINARY))"
    )
}

/// A stored routine that a statement creates, and the account that `automatic_sp_privileges` applies to.
#[derive(Debug)]
pub struct Routine {
    kind: &'static str,
    database: String,
    name: String,
    creator: Account,
}

impl Routine {
    /// `None` for other statements. A native replica takes the invoker as the creator on MySQL, and the
    /// definer on MariaDB.
    pub async fn created_by(
        session: &mut Session,
        statement: &Statement<'_>,
        charset: Charset,
        default_database: &[u8],
        invoker: Option<&Account>,
    ) -> Result<Option<Routine>, Error> {
        let kind = ROUTINES.into_iter().find(|kind| statement.does(&["CREATE"], &[kind]));
        let (Some(kind), Some(definer)) = (kind, &statement.definer) else { return Ok(None) };
        let creator = match invoker.filter(|_| statement.flavor == Flavor::Mysql) {
            Some(invoker) => invoker.clone(),
            // A role gets no privileges.
            None if definer.len() != 3 => return Ok(None),
            None => Account {
                user: charset.decode(session, statement.value(definer.start)).await?,
                host: charset.decode(session, statement.value(definer.start + 2)).await?,
            },
        };
        let object = statement.object_name();
        let database = match object.database {
            Some(database) => charset.decode(session, database).await?,
            None => String::from_utf8_lossy(default_database).into_owned(),
        };
        let name = charset.decode(session, object.name).await?;
        let is_body = statement.are(statement.object, &["PACKAGE", "BODY"]);
        let kind = if is_body { "PACKAGE BODY" } else { kind };
        Ok(Some(Routine { kind, database, name, creator }))
    }

    pub async fn exists(&self, session: &mut Session) -> Result<bool, Error> {
        let (database, name, kind) = (quote(&self.database), quote(&self.name), self.kind);
        let sql = format!(
            "SELECT 1 FROM information_schema.ROUTINES \
             WHERE ROUTINE_SCHEMA={database} AND ROUTINE_NAME={name} AND ROUTINE_TYPE='{kind}'"
        );
        Ok(session.value(sql).await?.is_some())
    }

    /// Grants EXECUTE and ALTER ROUTINE to the creator, unless it has both or does not exist. May change `sql_mode`.
    pub async fn grant_to_creator(&self, session: &mut Session) -> Result<(), Error> {
        let Some(held) = self.privileges(session).await? else { return Ok(()) };
        if [0, 1].iter().all(|&column| held.iter().any(|row| text(row, column) == "Y")) {
            return Ok(());
        }
        if self.kind.starts_with("PACKAGE") {
            session.execute("SET sql_mode=ORACLE").await?;
        }
        let [database, name, user, host] =
            [&self.database, &self.name, &self.creator.user, &self.creator.host]
                .map(|part| quoted(part));
        let kind = self.kind;
        let grant =
            format!("GRANT EXECUTE,ALTER ROUTINE ON {kind} {database}.{name} TO {user}@{host}");
        session.execute_unbounded(grant).await?;
        self.creator.claim(session, "procs_priv", &of_routine(&quote(&self.name))).await
    }

    /// The creator's EXECUTE and ALTER ROUTINE, global and on the database, with those of the roles that the
    /// server activates for it. `None` if nothing is granted automatically.
    async fn privileges(&self, session: &mut Session) -> Result<Option<Vec<Row>>, Error> {
        const SELECT: &str = "SELECT Execute_priv,Alter_routine_priv FROM";
        let [user, host, database] =
            [&self.creator.user, &self.creator.host, &self.database].map(|part| quote(part));
        let global = format!(
            "{SELECT} mysql.user WHERE User={user} AND Host={host} AND @@GLOBAL.automatic_sp_privileges"
        );
        let mut held = session.rows(global).await?;
        if held.is_empty() {
            return Ok(None);
        }
        // Only the most specific matching row counts.
        let own = format!(
            "{SELECT} mysql.db WHERE User IN ({user},'') AND {host} LIKE Host AND {database} LIKE Db \
             ORDER BY Host={host} DESC,Db={database} DESC,LENGTH(Db) DESC,User DESC LIMIT 1"
        );
        held.extend(session.rows(own).await?);
        let roles = match session.flavor() {
            Flavor::Mariadb => {
                "SELECT User,Host FROM mysql.global_priv WHERE User='PUBLIC' AND Host='' \
                 UNION SELECT Role,h FROM mysql.roles_mapping JOIN roles ON User=u AND Host=h"
                    .to_owned()
            }
            Flavor::Mysql => format!(
                "SELECT DEFAULT_ROLE_USER,DEFAULT_ROLE_HOST FROM mysql.default_roles \
                 WHERE USER={user} AND HOST={host} \
                 UNION SELECT FROM_USER,FROM_HOST FROM mysql.role_edges \
                 WHERE TO_USER={user} AND TO_HOST={host} AND @@GLOBAL.activate_all_roles_on_login \
                 UNION SELECT FROM_USER,FROM_HOST FROM mysql.role_edges JOIN roles ON TO_USER=u AND TO_HOST=h"
            ),
        };
        for (table, condition) in
            [("user", "TRUE".to_owned()), ("db", format!("{database} LIKE Db"))]
        {
            let sql = format!(
                "WITH RECURSIVE roles (u,h) AS ({roles}) \
                 {SELECT} mysql.{table} JOIN roles ON User=u AND Host=h WHERE {condition}"
            );
            held.extend(session.rows(sql).await?);
        }
        Ok(Some(held))
    }
}
