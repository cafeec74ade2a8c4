//! Keeps MariaDB's role grants as they are in force across the agent's FLUSH PRIVILEGES.
//!
//! - `CREATE ROLE ... WITH ADMIN` writes a row to `mysql.roles_mapping` even if the administrator does not exist. If
//!   that user is created later, only a reload would grant it the role.
//! - `CREATE OR REPLACE ROLE r WITH ADMIN r` grants a role to itself. A reload does not compute what such a role
//!   inherits, so views and routines that have it as their definer would fail.

use std::collections::BTreeMap;

use plimsoll_mysql::server::{Error, Session, quote, text};
use plimsoll_mysql::sql::quoted;

use super::in_force::{Correction, account, grants, unquoted};

/// The agent's role while it administers another one.
pub const ADMIN_ROLE: &str = "plimsoll_role_admin";
/// An empty role. Granting it makes the server compute the grantee's privileges again.
pub const EMPTY_ROLE: &str = "plimsoll_role_refresh";

/// How a role is granted.
#[derive(Debug, PartialEq, Eq)]
enum Granted {
    No,
    Plain,
    WithAdminOption,
}

/// Reads the output of SHOW GRANTS. `role` and `grantee` are quoted.
fn granted(grants: &[String], role: &str, grantee: &str) -> Granted {
    // The server shows a host in lower case.
    let normal = |line: &str| unquoted(line).to_lowercase();
    let shows = |option: &str| {
        let wanted = normal(&format!("GRANT {role} TO {grantee}{option}"));
        grants.iter().any(|line| normal(line) == wanted)
    };
    if shows(" WITH ADMIN OPTION") {
        Granted::WithAdminOption
    } else if shows("") {
        Granted::Plain
    } else {
        Granted::No
    }
}

/// Corrections for the rows of administrators that are not in force.
pub async fn corrections(session: &mut Session) -> Result<Vec<Correction>, Error> {
    let admins = format!(
        "SELECT Host,User,Role FROM mysql.roles_mapping \
         WHERE Admin_option='Y' AND (Host,User)<>('','{ADMIN_ROLE}')"
    );
    let mut roles_of: BTreeMap<_, Vec<String>> = BTreeMap::new();
    for row in session.rows(admins).await? {
        roles_of.entry((text(&row, 0), text(&row, 1))).or_default().push(text(&row, 2));
    }
    let mut corrections = Vec::new();
    for ((host, user), roles) in roles_of {
        let grantee = account(&user, &host);
        let grants = grants(session, &grantee).await?;
        // The server ignores the rows of an account that does not exist.
        for role in roles.iter().filter(|_| !grants.is_empty()) {
            let key = [&host, &user, role].map(|part| quote(part)).join(",");
            corrections.extend(correction(&key, &granted(&grants, &quoted(role), &grantee)));
        }
    }
    Ok(corrections)
}

/// `key` is the row's host, user and role as literals.
fn correction(key: &str, in_force: &Granted) -> Option<Correction> {
    let row = format!("WHERE (Host,User,Role)=({key})");
    let set =
        |option: char| format!("UPDATE mysql.roles_mapping SET Admin_option='{option}' {row}");
    match in_force {
        Granted::WithAdminOption => None,
        Granted::Plain => Some((set('N'), set('Y'))),
        Granted::No => Some((
            format!("DELETE FROM mysql.roles_mapping {row}"),
            format!(
                "INSERT INTO mysql.roles_mapping (Host,User,Role,Admin_option) VALUES ({key},'Y')"
            ),
        )),
    }
}

/// After a reload, gives each role that is its own administrator what it inherits from other roles.
pub async fn restore_inherited(session: &mut Session) -> Result<(), Error> {
    let own_admins = "SELECT Role FROM mysql.roles_mapping WHERE Host='' AND User=Role";
    for row in session.rows(own_admins).await? {
        let role = quoted(&text(&row, 0));
        let refresh = format!(
            "CREATE OR REPLACE ROLE {EMPTY_ROLE};GRANT {EMPTY_ROLE} TO {role};DROP ROLE {EMPTY_ROLE}"
        );
        session.execute_unbounded(refresh).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_grantees_own_line_for_that_role_counts() {
        let grants = [
            "GRANT `a` TO `app`@`db.example` WITH ADMIN OPTION",
            "GRANT `it's` TO 'app'@'db.example'",
            "GRANT `inherited` TO `a` WITH ADMIN OPTION",
            "GRANT USAGE ON *.* TO `app`@`db.example`",
        ]
        .map(str::to_owned);
        for (role, expected) in [
            ("a", Granted::WithAdminOption),
            ("it's", Granted::Plain),
            ("inherited", Granted::No),
            ("ab", Granted::No),
        ] {
            assert_eq!(granted(&grants, &quoted(role), &account("app", "DB.example")), expected);
        }
    }
}
