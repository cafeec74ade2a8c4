//! Which objects the session's account may see. A server omits the others from `information_schema` without an error.

use std::collections::BTreeSet;

use plimsoll_mysql::server::{Error, Session, text};

use super::{SYSTEM_DATABASES, quoted};

const DATABASE_DENIED: u16 = 1044;
const NO_DATABASE: u16 = 1049;
const TABLE_DENIED: u16 = 1142;
const NO_TABLE: u16 = 1146;

/// The lines of `SHOW GRANTS`.
pub(crate) struct Grants(Vec<String>);

impl Grants {
    pub async fn read(session: &mut Session) -> Result<Grants, Error> {
        Ok(Grants(session.rows("SHOW GRANTS").await?.iter().map(|row| text(row, 0)).collect()))
    }

    /// Whether the privilege is granted on `*.*`, whatever is revoked.
    pub fn is_global(&self, privilege: &str) -> bool {
        let lines =
            self.0.iter().filter_map(|line| line.strip_prefix("GRANT ")?.split_once(" ON *.* TO "));
        lines.into_iter().any(|(list, _)| lists(list, privilege))
    }

    /// Whether a line grants the privilege on exactly this database.
    fn is_granted_in(&self, privilege: &str, database: &str) -> bool {
        // `_` and `%` may be escaped.
        let on = format!(" ON {}.* TO ", quoted(database));
        self.0.iter().map(|line| line.replace('\\', "")).any(|line| {
            let grant = line.strip_prefix("GRANT ").and_then(|rest| rest.split_once(&on));
            grant.is_some_and(|(list, _)| lists(list, privilege))
        })
    }

    pub fn has_revokes(&self) -> bool {
        self.0.iter().any(|line| line.starts_with("REVOKE "))
    }

    /// The schemas in which MySQL's `partial_revokes` takes the privilege away.
    pub fn revoked_in(&self, privilege: &str) -> BTreeSet<String> {
        let schema = |line: &String| {
            let (list, rest) = line.strip_prefix("REVOKE ")?.split_once(" ON ")?;
            let (name, _) = rest.rsplit_once(".* FROM ")?;
            let unquoted = ["`", "\""].into_iter().find_map(|quote| {
                Some(
                    name.strip_prefix(quote)?.strip_suffix(quote)?.replace(&quote.repeat(2), quote),
                )
            });
            lists(list, privilege).then(|| unquoted.unwrap_or_else(|| name.to_owned()))
        };
        self.0.iter().filter_map(schema).collect()
    }
}

fn lists(list: &str, privilege: &str) -> bool {
    list.split(',').map(str::trim).any(|one| one == privilege || one == "ALL PRIVILEGES")
}

/// The databases of which the account sees every table and column. `None` is all of them.
pub(super) struct Readable(pub Option<BTreeSet<String>>);

impl Readable {
    pub fn has(&self, database: &str) -> bool {
        self.0.as_ref().is_none_or(|only| only.contains(database))
    }
}

/// Whether the account has SELECT on the whole database, and not just on some tables or columns.
///
/// The server decides, because of roles, wildcards and partial revokes. It tells only such an account that a table does
/// not exist.
pub(crate) async fn may_select(session: &mut Session, database: &str) -> Result<bool, Error> {
    let sql = format!("SELECT 1 FROM {}.plimsoll_checks_privileges LIMIT 0", quoted(database));
    let Err(error) = session.execute(sql).await else { return Ok(true) };
    match error.number() {
        Some(NO_DATABASE | NO_TABLE) => Ok(true),
        Some(DATABASE_DENIED | TABLE_DENIED) => Ok(false),
        _ => Err(error),
    }
}

/// The schema and name of each view whose definition the account may not read. SELECT shows that they exist.
pub async fn unreadable_views(session: &mut Session) -> Result<BTreeSet<[String; 2]>, Error> {
    // Any other account is checked by `check_privileges`.
    if !session.is_external() {
        return Ok(BTreeSet::new());
    }
    let grants = Grants::read(session).await?;
    let (is_global, revoked) = (grants.is_global("SHOW VIEW"), grants.revoked_in("SHOW VIEW"));
    if is_global && revoked.is_empty() {
        return Ok(BTreeSet::new());
    }
    let sql = format!(
        "SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLES \
         WHERE TABLE_TYPE='VIEW' AND TABLE_SCHEMA NOT IN {SYSTEM_DATABASES}"
    );
    let rows = session.rows(sql).await?;
    let views = rows.iter().map(|row| [text(row, 0), text(row, 1)]);
    Ok(views.filter(|[schema, _]| !is_global || revoked.contains(schema)).collect())
}

/// Whether the account may miss objects that `privilege` shows. A managed service revokes it on its own schemas. That
/// hides nothing in a system schema, or in one without tables, views and routines.
pub async fn hides_objects(session: &mut Session, privilege: &str) -> Result<bool, Error> {
    let grants = Grants::read(session).await?;
    let revoked = grants.revoked_in(privilege);
    // Without SELECT, a schema only seems empty.
    if !grants.is_global(privilege) || privilege == "SELECT" && !revoked.is_empty() {
        return Ok(true);
    }
    if revoked.is_empty() {
        return Ok(false);
    }
    let tables = "SELECT TABLE_SCHEMA AS name FROM information_schema.TABLES";
    let holders = match privilege {
        "SHOW VIEW" => format!("{tables} WHERE TABLE_TYPE='VIEW'"),
        "TRIGGER" => format!("{tables} WHERE TABLE_TYPE='BASE TABLE'"),
        _ => format!("{tables} UNION SELECT ROUTINE_SCHEMA FROM information_schema.ROUTINES"),
    };
    let sql = format!(
        "SELECT DISTINCT name FROM ({holders}) holders WHERE name NOT IN {SYSTEM_DATABASES}"
    );
    Ok(session.rows(sql).await?.iter().any(|row| revoked.contains(&text(row, 0))))
}

/// The same for one database. Only a global SELECT shows the routines of other accounts.
pub(crate) async fn hides_in(
    session: &mut Session,
    privilege: &str,
    database: &str,
) -> Result<bool, Error> {
    let grants = Grants::read(session).await?;
    let is_global = grants.is_global(privilege) && !grants.revoked_in(privilege).contains(database);
    Ok(!is_global && (privilege == "SELECT" || !grants.is_granted_in(privilege, database)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revoke_concerns_only_its_schema_and_its_privileges() {
        let lines = [
            "GRANT SELECT, SHOW VIEW, EVENT ON *.* TO `u`@`%`",
            "GRANT TRIGGER ON `d`.* TO `u`@`%`",
            "REVOKE CREATE VIEW, SHOW VIEW ON `a`` ON b`.* FROM `u`@`%`",
            "REVOKE SHOW VIEW, EVENT ON \"EVENT\".* FROM \"u\"@\"%\"",
        ];
        let grants = Grants(lines.map(str::to_owned).into());
        assert!(grants.is_global("SHOW VIEW") && !grants.is_global("TRIGGER"));
        assert_eq!(Vec::from_iter(grants.revoked_in("SHOW VIEW")), ["EVENT", "a` ON b"]);
        assert_eq!(Vec::from_iter(grants.revoked_in("EVENT")), ["EVENT"]);
        assert!(grants.revoked_in("SELECT").is_empty());
    }
}
