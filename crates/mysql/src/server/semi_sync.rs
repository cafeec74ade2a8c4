//! Semi-synchronous replication at a source: COMMIT waits for our ACK, indefinitely if necessary.

use super::connection::variables::is_on;
use super::{Error, Session, Variables};

/// The longest timeout that both flavors accept, in milliseconds (49 days). Each wait restarts it. With "wait without
/// replica" on, neither server has been seen to fall back to asynchronous.
const TIMEOUT: &str = "4294967295";

/// Both flavors' default, in milliseconds.
const USUAL_TIMEOUT: &str = "10000";

/// One set of names for the semi-sync variables. The set is found by probing, never by version.
struct Spelling {
    enabled: &'static str,
    timeout: &'static str,
    wait_point: &'static str,
    wait_alone: &'static str,
    clients: &'static str,
    status: &'static str,
    waiting: &'static str,
    passed: &'static str,
}

const SPELLINGS: [Spelling; 2] = [
    Spelling {
        enabled: "rpl_semi_sync_source_enabled",
        timeout: "rpl_semi_sync_source_timeout",
        wait_point: "rpl_semi_sync_source_wait_point",
        wait_alone: "rpl_semi_sync_source_wait_no_replica",
        clients: "rpl_semi_sync_source_clients",
        status: "rpl_semi_sync_source_status",
        waiting: "rpl_semi_sync_source_wait_sessions",
        passed: "rpl_semi_sync_source_no_tx",
    },
    Spelling {
        enabled: "rpl_semi_sync_master_enabled",
        timeout: "rpl_semi_sync_master_timeout",
        wait_point: "rpl_semi_sync_master_wait_point",
        wait_alone: "rpl_semi_sync_master_wait_no_slave",
        clients: "rpl_semi_sync_master_clients",
        status: "rpl_semi_sync_master_status",
        waiting: "rpl_semi_sync_master_wait_sessions",
        passed: "rpl_semi_sync_master_no_tx",
    },
];

/// MySQL's plugin in its new and its old name. MariaDB has it built in.
const PLUGINS: [&str; 2] = [
    "INSTALL PLUGIN rpl_semi_sync_source SONAME 'semisync_source.so'",
    "INSTALL PLUGIN rpl_semi_sync_master SONAME 'semisync_master.so'",
];
/// The plugin is already installed, by another agent that was faster.
const INSTALLED: [u16; 2] = [1125, 1968];

const WHAT: &str = "set up semi-synchronous replication";
const PRIVILEGES: &str = "SUPER (MySQL: SYSTEM_VARIABLES_ADMIN, and INSERT on mysql.plugin; \
                          MariaDB: REPLICATION MASTER ADMIN)";

/// A server's current semi-sync state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SemiSync {
    /// COMMIT waits.
    pub enabled: bool,
    /// The server has not fallen back to asynchronous.
    pub active: bool,
    /// The attached semi-sync replicas. Any besides ours bypasses the quorum, because its ACK releases every COMMIT.
    pub clients: u32,
    /// Sessions whose COMMIT waits now.
    pub waiting: u64,
    /// COMMITs since the server's start (or RESET) that returned without an ACK.
    pub passed: u64,
    /// The variable that switches it, as this server spells it.
    pub switch: &'static str,
}

impl SemiSync {
    /// From a server's global variables and its semi-sync counters; `None` where it has none.
    pub fn of(variables: &Variables, status: &Variables) -> Option<SemiSync> {
        let spelling = find(variables)?;
        let count = |name| status.get(name).and_then(|text| text.parse().ok()).unwrap_or(0);
        Some(SemiSync {
            enabled: variables.is_on(spelling.enabled),
            active: status.is_on(spelling.status),
            clients: count(spelling.clients).try_into().unwrap_or(u32::MAX),
            waiting: count(spelling.waiting),
            passed: count(spelling.passed),
            switch: spelling.enabled,
        })
    }
}

/// Makes COMMIT wait for an ACK after the binlog's fsync and before the engine's commit (AFTER_SYNC), indefinitely,
/// even with no replica attached. Installs MySQL's plugin if needed. Semi-sync is enabled last, so that it never runs
/// with a short timeout. The settings are verified by reading them back. Idempotent.
///
/// # Errors
/// [`Error::SemiSyncUnavailable`], [`Error::Privilege`], [`Error::SettingNotApplied`].
pub async fn enable_semi_sync(session: &mut Session) -> Result<(), Error> {
    let (spelling, before) = match known(session).await? {
        Some(known) => known,
        None => install(session).await?,
    };
    let wanted = [
        (spelling.timeout, TIMEOUT),
        (spelling.wait_point, "AFTER_SYNC"),
        (spelling.wait_alone, "1"),
        (spelling.enabled, "1"),
    ];
    for (name, value) in wanted {
        if !same(before.get(name), value) {
            let done = session.execute(format!("SET GLOBAL {name}={value}")).await;
            done.map_err(|error| error.or_privilege(WHAT, PRIVILEGES))?;
        }
    }
    let after = known(session).await?.map(|(_, variables)| variables).unwrap_or_default();
    for (name, value) in wanted {
        let found = after.get(name);
        if !same(found, value) {
            return Err(Error::SettingNotApplied {
                variable: name.to_owned(),
                wanted: value.to_owned(),
                found: found.unwrap_or("unknown").to_owned(),
            });
        }
    }
    Ok(())
}

/// Installs MySQL's plugin if it is missing, and leaves semi-sync disabled.
pub async fn install_semi_sync(session: &mut Session) -> Result<(), Error> {
    if known(session).await?.is_none() {
        install(session).await?;
    }
    Ok(())
}

/// Turns semi-sync off at a *replica* that writes its own binlog, where nothing acknowledges COMMITs. Restores relaxed
/// flushes first.
///
/// # Errors
/// [`Error::Waiting`] if a session already waits: turning it off would return OK to that client (I3).
pub async fn disable_semi_sync(session: &mut Session) -> Result<(), Error> {
    super::flushes::restore(session).await?;
    let on = known(session).await?.filter(|(found, variables)| variables.is_on(found.enabled));
    let Some((spelling, variables)) = on else {
        return Ok(());
    };
    let status = Variables::semi_sync_status(session).await?;
    let waiting = SemiSync::of(&variables, &status).map_or(0, |now| now.waiting);
    if waiting > 0 {
        return Err(Error::Waiting { sessions: waiting });
    }
    let done = session.execute(format!("SET GLOBAL {}=0", spelling.enabled)).await;
    done.map(drop).map_err(|error| error.or_privilege(WHAT, PRIVILEGES))
}

/// As [`disable_semi_sync`], for a server that we leave. Also restores the default timeout, in case an operator
/// enables semi-sync again.
pub async fn leave_semi_sync(session: &mut Session) -> Result<(), Error> {
    disable_semi_sync(session).await?;
    if let Some((spelling, _)) = known(session).await? {
        let sql = format!("SET GLOBAL {}={USUAL_TIMEOUT}", spelling.timeout);
        let done = session.execute(sql).await;
        done.map_err(|error| error.or_privilege(WHAT, PRIVILEGES))?;
    }
    Ok(())
}

/// The current semi-sync state. `None` if the server has no semi-sync.
pub async fn semi_sync(session: &mut Session) -> Result<Option<SemiSync>, Error> {
    let Some((_, variables)) = known(session).await? else { return Ok(None) };
    let status = Variables::semi_sync_status(session).await?;
    Ok(SemiSync::of(&variables, &status))
}

/// The server's names for the variables, and their values.
async fn known(session: &mut Session) -> Result<Option<(&'static Spelling, Variables)>, Error> {
    let names =
        SPELLINGS.each_ref().map(|one| [one.enabled, one.timeout, one.wait_point, one.wait_alone]);
    let sets = names.each_ref().map(|names| &names[..]);
    let variables = Variables::first_known(session, &sets).await?;
    Ok(variables.and_then(|variables| Some((find(&variables)?, variables))))
}

fn find(variables: &Variables) -> Option<&'static Spelling> {
    SPELLINGS.iter().find(|spelling| variables.get(spelling.enabled).is_some())
}

fn same(found: Option<&str>, wanted: &str) -> bool {
    found.is_some_and(|found| found.eq_ignore_ascii_case(wanted) || wanted == "1" && is_on(found))
}

async fn install(session: &mut Session) -> Result<(&'static Spelling, Variables), Error> {
    session.without_binlog().await?;
    let mut message = String::from("the server has no semi-sync variables");
    for statement in PLUGINS {
        match session.execute(statement).await {
            Ok(_) => break,
            Err(error) if error.number().is_some_and(|code| INSTALLED.contains(&code)) => break,
            Err(error) => match error.or_privilege(WHAT, PRIVILEGES) {
                Error::Server { message: words, .. } => message = words,
                other => return Err(other),
            },
        }
    }
    known(session).await?.ok_or(Error::SemiSyncUnavailable { message })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_understood_by_the_names_it_knows() {
        let old: Variables = [("rpl_semi_sync_master_enabled", "OFF")].into_iter().collect();
        let new: Variables = [("Rpl_Semi_Sync_Source_Enabled", "ON")].into_iter().collect();
        assert_eq!(find(&old).map(|s| s.wait_alone), Some("rpl_semi_sync_master_wait_no_slave"));
        assert_eq!(find(&new).map(|s| s.wait_alone), Some("rpl_semi_sync_source_wait_no_replica"));
        assert!(find(&Variables::default()).is_none());
    }

    #[test]
    fn on_is_one() {
        assert!(same(Some("ON"), "1") && same(Some("after_sync"), "AFTER_SYNC"));
        assert!(!same(Some("OFF"), "1") && !same(Some("10000"), TIMEOUT) && !same(None, "1"));
    }
}
