//! The checks of an external source: what reading it needs, and what a further privilege or setting would add.

use std::collections::BTreeMap;

use plimsoll_mysql::server::external::Writes;
use plimsoll_mysql::server::{self, Error, Flavor, Session, Variables};
use plimsoll_node::explain::Code;

use super::facts::{Account, Facts, Role};
use super::finding::{Finding, Fix, Verdict};
use super::{checks, filters, probe, rds};
use crate::snapshot::{hides_objects, may_select, quoted};

/// Those of an ordinary source's checks that apply.
const TOPICS: [&str; 6] = [
    "log_bin",
    "binlog_format",
    "binlog_row_image",
    "server_id",
    "binlog_storage_engine",
    "binlog_expiry",
];

/// Each privilege, and what is missing without it.
const OPTIONAL: [(&str, &str); 3] =
    [("SHOW VIEW", "views"), ("TRIGGER", "triggers"), ("EVENT", "scheduled events")];

const EVERYTHING: &str = "*.*";

/// Reads no user's table. No finding has statements that `doctor --fix` would run.
pub async fn examine_external(session: &mut Session) -> Result<Vec<Finding>, Error> {
    let facts = Facts {
        role: Role::Source,
        flavor: session.flavor(),
        version: session.version().to_owned(),
        variables: Variables::global(session).await?,
        status: Variables::default(),
        after_restart: BTreeMap::new(),
        readers: Vec::new(),
        own_clients: 0,
    };
    let account = probe::account::account(session).await?;
    let unreadable = match session.wanted_database().map(str::to_owned) {
        Some(name) => (!may_select(session, &name).await?).then(|| format!("{}.*", quoted(&name))),
        None => (!account.may("SELECT")).then(|| EVERYTHING.to_owned()),
    };
    let mut found = privileges(facts.flavor, &account, unreadable.as_deref());
    let may_read = super::sound(&found);
    found.extend(
        checks::quick(&facts).into_iter().filter(|it| TOPICS.contains(&it.topic)).map(by_owner),
    );
    if let Some(retention) = rds::retention(session, &facts.variables).await? {
        found.retain(|other| other.topic != retention.topic);
        found.push(retention);
    }
    found.extend(checksum(&facts.variables));
    if facts.variables.get("gtid_mode").is_some_and(|mode| mode != "ON") {
        let what = "gtid_mode is not ON, so replication stops if a failover moves the address to another server";
        found.push(Finding::new("gtid_mode", Verdict::Warning, what));
    }
    if may_read && facts.variables.is_on("log_bin") {
        found.extend(replica(Writes::read(session).await?));
        let has_names = facts.variables.get("binlog_row_metadata") == Some("FULL");
        found.extend(binlog_filter(
            &filters::of_binlog(&server::binlog_status(session).await?),
            has_names,
        ));
    }
    Ok(found)
}

/// The privileges on `*.*` that the account lacks to see every view, trigger and event. SELECT shows the routines.
pub async fn missing_to_see_all(session: &mut Session) -> Result<Vec<&'static str>, Error> {
    let mut missing = Vec::new();
    for name in OPTIONAL.map(|(name, _)| name).into_iter().chain(["SELECT"]) {
        if hides_objects(session, name).await? {
            missing.push(name);
        }
    }
    Ok(missing)
}

fn by_owner(mut finding: Finding) -> Finding {
    finding.option = None;
    match finding.fix.take() {
        Some(fix @ Fix::Run(_)) => finding.by_hand(format!(
            "have its administrator run {fix} or set that in the provider's console"
        )),
        fix => Finding { fix, ..finding },
    }
}

/// Only checksums prove that the events of MariaDB's encrypted binlog arrive decrypted.
fn checksum(variables: &Variables) -> Option<Finding> {
    let topic = "binlog_checksum";
    let value = variables.get(topic)?;
    let what = format!("{topic} is {value}");
    Some(match value {
        "CRC32" => Finding::good(topic, what),
        _ if variables.is_on("encrypt_binlog") => {
            let what = format!("{what}: an encrypted binlog cannot be read without checksums");
            let found = Finding::new(topic, Verdict::Wrong, what);
            by_owner(found.run([format!("SET GLOBAL {topic}=CRC32")]).refusing())
        }
        _ => {
            Finding::new(topic, Verdict::Note, format!("{what}: a damaged event may go unnoticed"))
        }
    })
}

/// A filter judges DDL by the session's default database. `has_names`: the binlog has column names.
pub fn binlog_filter(filters: &[String], has_names: bool) -> Option<Finding> {
    let loses_ddl = !has_names && filters.first()?.starts_with("binlog-do-db");
    let what = format!(
        "the server has a binlog filter ({}): the rows and DDL that it leaves out are not replicated",
        Some(filters).filter(|all| !all.is_empty())?.join(", ")
    );
    let found = Finding::new("binlog_filter", Verdict::Wrong, what).code(Code::SERVER_FILTERS);
    Some(match loses_ddl {
        true => found.by_hand("have it removed, or binlog_row_metadata set to FULL; values could otherwise land in the wrong columns").refusing(),
        false => found.by_hand("have it removed"),
    })
}

fn replica(writes: Writes) -> Option<Finding> {
    if let Some(why) = writes.unlogged() {
        return Some(Finding::new("log_slave_updates", Verdict::Wrong, why).refusing());
    }
    let what = "the server is read-only or a replica, so /v1/token is refused: it may lack a client's write";
    (writes.is_replica || writes.read_only.is_some())
        .then(|| Finding::new("read_replica", Verdict::Note, what))
}

/// `unreadable`: the wanted tables as GRANT names them, if the account lacks SELECT on any.
fn privileges(flavor: Flavor, account: &Account, unreadable: Option<&str>) -> Vec<Finding> {
    let reads_position =
        ["REPLICATION CLIENT", "BINLOG MONITOR", "SUPER"].iter().any(|name| account.may(name));
    let needed = [
        ("SELECT", unreadable != Some(EVERYTHING)),
        ("REPLICATION SLAVE", account.may("REPLICATION SLAVE")),
        ("REPLICATION CLIENT", reads_position),
    ];
    let missing: Vec<&str> = needed.iter().filter(|(_, has)| !has).map(|(name, _)| *name).collect();
    let global = (!missing.is_empty()).then(|| (missing.join(", "), EVERYTHING));
    let in_database = unreadable.filter(|on| *on != EVERYTHING).map(|on| ("SELECT".to_owned(), on));
    let who = &account.grantee;
    let describe = |(names, on): (String, &str)| {
        (format!("{names} on {on}"), format!("GRANT {names} ON {on} TO {who}"))
    };
    let (lacked, grants): (Vec<String>, Vec<String>) =
        global.into_iter().chain(in_database).map(describe).unzip();
    if !lacked.is_empty() {
        let what = format!("{who} lacks {}", lacked.join(", and "));
        let lacks = Finding::new("privileges", Verdict::Wrong, what);
        let grant = format!("as an administrator: {}", grants.join("; "));
        return vec![lacks.by_hand(grant).code(Code::SERVER_PRIVILEGE).refusing()];
    }
    let mut found =
        vec![Finding::good("privileges", format!("{who} can read the binlog and the tables"))];
    for (name, objects) in OPTIONAL.iter().filter(|(name, _)| !account.may(name)) {
        let what = format!("with {name} on *.*, a {flavor} replica would also get the {objects}");
        found.push(Finding::new("privileges", Verdict::Note, what));
    }
    found
}
