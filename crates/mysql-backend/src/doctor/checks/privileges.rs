//! Compares the privileges of the agent's account with those that it needs.

use plimsoll_mysql::server::{Flavor, version};

use super::super::facts::{Account, Facts, Role};
use super::super::finding::{Finding, Verdict};

/// Something the agent does, and the privileges each of which is enough for it.
struct Need {
    flavor: Option<Flavor>,
    what: &'static str,
    any_of: &'static [&'static str],
    /// A promotion fails without it.
    promotes: bool,
}

const MYSQL: Option<Flavor> = Some(Flavor::Mysql);
const MARIADB: Option<Flavor> = Some(Flavor::Mariadb);

/// A source's agent needs these on `*.*`. The fix grants the first of each, which is the least privilege.
const SOURCE: [Need; 12] = [
    vital(None, "read the binlog", &["REPLICATION SLAVE"]),
    vital(MYSQL, "read the binlog position", &["REPLICATION CLIENT", "SUPER"]),
    vital(MARIADB, "read the binlog position", &["BINLOG MONITOR"]),
    need(None, "list other binlog readers", &["PROCESS"]),
    need(None, "inspect the tables", &["SELECT"]),
    vital(MYSQL, "set up semi-sync", &["SYSTEM_VARIABLES_ADMIN", "SUPER"]),
    vital(MARIADB, "set up semi-sync", &["REPLICATION MASTER ADMIN"]),
    vital(MYSQL, "write while the server is read-only", &["CONNECTION_ADMIN", "SUPER"]),
    vital(MARIADB, "write while the server is read-only", &["READ_ONLY ADMIN"]),
    need(MARIADB, "keep its own writes out of the binlog", &["BINLOG ADMIN"]),
    need(MYSQL, "log in on the admin port", &["SERVICE_CONNECTION_ADMIN", "SUPER"]),
    need(MARIADB, "log in when all connections are in use", &["CONNECTION ADMIN"]),
];

/// On the schema `plimsoll`, or on `*.*`.
const OWN_SCHEMA: [&str; 6] = ["SELECT", "INSERT", "UPDATE", "DELETE", "CREATE", "DROP"];

/// A replica's agent needs these to replay anything that the source's clients do, including DDL and grants.
const REPEATED: [&str; 21] = [
    "INSERT",
    "UPDATE",
    "DELETE",
    "CREATE",
    "DROP",
    "RELOAD",
    "REFERENCES",
    "INDEX",
    "ALTER",
    "SHOW DATABASES",
    "CREATE TEMPORARY TABLES",
    "LOCK TABLES",
    "EXECUTE",
    "CREATE VIEW",
    "SHOW VIEW",
    "CREATE ROUTINE",
    "ALTER ROUTINE",
    "CREATE USER",
    "EVENT",
    "TRIGGER",
    "CREATE TABLESPACE",
];

/// The applier's own needs.
const APPLY: [Need; 5] = [
    need(MARIADB, "switch the event scheduler off", &["SUPER"]),
    need(MYSQL, "apply row events", &["REPLICATION_APPLIER", "BINLOG_ADMIN", "SUPER"]),
    need(MARIADB, "apply row events", &["BINLOG REPLAY"]),
    need(MYSQL, "create objects with other definers", &["SET_ANY_DEFINER", "SET_USER_ID", "SUPER"]),
    need(MARIADB, "create objects with other definers", &["SET USER"]),
];

/// Privileges that Plimsoll never uses. (MariaDB needs FILE to name its option files.)
const NEVER_USED: [&str; 1] = ["SHUTDOWN"];

const fn need(flavor: Option<Flavor>, what: &'static str, any_of: &'static [&'static str]) -> Need {
    Need { flavor, what, any_of, promotes: false }
}

const fn vital(
    flavor: Option<Flavor>,
    what: &'static str,
    any_of: &'static [&'static str],
) -> Need {
    Need { promotes: true, ..need(flavor, what, any_of) }
}

/// What keeps this account from making its server the source.
pub(in crate::doctor) fn lacking_for_promotion(
    flavor: Flavor,
    account: &Account,
) -> Option<String> {
    // Older MariaDB versions accept SUPER for all but reading the binlog.
    let has = |need: &Need| {
        need.any_of.iter().any(|name| account.may(name))
            || need.flavor.is_some() && account.may("SUPER")
    };
    let applies = |need: &&Need| need.promotes && need.flavor.is_none_or(|own| own == flavor);
    let lacking = SOURCE.iter().filter(applies).filter(|need| !has(need));
    let names: Vec<String> =
        lacking.map(|need| format!("{} (to {})", need.any_of[0], need.what)).collect();
    (!names.is_empty()).then(|| format!("{} lacks {}", account.grantee, names.join(", ")))
}

pub(super) fn privileges(facts: &Facts, account: &Account) -> Vec<Finding> {
    let topic = "privileges";
    let mut missing = missing(facts, account);
    let mut statements = Vec::new();
    if !missing.is_empty() {
        let list: Vec<&str> = missing.iter().map(|(privilege, _)| *privilege).collect();
        statements.push(format!("GRANT {} ON *.* TO {}", list.join(", "), account.grantee));
    }
    let schema: Vec<&str> = OWN_SCHEMA
        .into_iter()
        .filter(|name| !account.may_here(name))
        .filter(|name| !missing.iter().any(|(privilege, _)| privilege == name))
        .collect();
    if !schema.is_empty() {
        let list = schema.join(", ");
        statements.push(format!("GRANT {list} ON plimsoll.* TO {}", account.grantee));
        missing.extend(schema.into_iter().map(|name| (name, "maintain its own tables")));
    }
    if facts.role == Role::Replica && !account.grant_option {
        statements.push(format!("GRANT GRANT OPTION ON *.* TO {}", account.grantee));
        missing.push(("GRANT OPTION", "replicate grants"));
    }
    if !missing.is_empty() {
        let names: Vec<String> =
            missing.iter().map(|(privilege, what)| format!("{privilege} (to {what})")).collect();
        let what = format!("{} lacks {}", account.grantee, names.join(", "));
        let way_out = format!(
            "as an administrator: SET sql_log_bin=0; {}; SET sql_log_bin=1",
            statements.join("; ")
        );
        return vec![Finding::new(topic, Verdict::Wrong, what).by_hand(way_out)];
    }
    let what = format!("{} has every privilege that {}", account.grantee, agent(facts.role));
    let mut found = vec![Finding::good(topic, format!("{what} needs"))];
    found.extend(superfluous(facts, account));
    found
}

fn missing(facts: &Facts, account: &Account) -> Vec<(&'static str, &'static str)> {
    let apply: &[Need] = if facts.role == Role::Replica { &APPLY } else { &[] };
    let needs = SOURCE.iter().chain(apply);
    let here = needs.filter(|need| need.flavor.is_none_or(|flavor| flavor == facts.flavor));
    // It replaced SET_USER_ID in MySQL 8.2.
    let known = |name: &&&str| {
        **name != "SET_ANY_DEFINER" || version::numbers(&facts.version) >= Some((8, 2, 0))
    };
    let mut missing: Vec<_> = here
        .filter(|need| !need.any_of.iter().any(|name| account.may(name)))
        .filter_map(|need| Some((*need.any_of.iter().find(known)?, need.what)))
        .collect();
    if facts.role == Role::Replica {
        let repeated = REPEATED.into_iter().filter(|name| !account.may(name));
        missing.extend(repeated.map(|name| (name, "replicate the source's statements")));
    }
    missing
}

/// Only for an account that is not simply given everything, as the manual says.
fn superfluous(facts: &Facts, account: &Account) -> Option<Finding> {
    let unused: Vec<&str> = match facts.role {
        Role::Replica => NEVER_USED.into_iter().filter(|name| account.may(name)).collect(),
        Role::Source => {
            NEVER_USED.into_iter().chain(REPEATED).filter(|name| account.may(name)).collect()
        }
    };
    if unused.is_empty() {
        return None;
    }
    let unless = if facts.role == Role::Source { ", unless it may become a replica" } else { "" };
    let (who, unused, agent) = (&account.grantee, unused.join(", "), agent(facts.role));
    let what = format!("{who} also has {unused}, which {agent} does not need{unless}");
    Some(Finding::new("privileges", Verdict::Note, what))
}

fn agent(role: Role) -> &'static str {
    match role {
        Role::Source => "a source's agent",
        Role::Replica => "a replica's agent",
    }
}
