//! Whether a server's COMMITs currently wait for an ACK, or are prevented by `read_only`.

use super::{Error, Flavor, SemiSync, Session, Variables};

/// The semi-sync timeout that agents set, in milliseconds. A shorter one was not set by an agent.
const UNLIMITED: u64 = 4_294_967_295;

const VARIABLES: &str =
    "VARIABLE_NAME LIKE 'rpl_semi_sync%' OR VARIABLE_NAME IN ('read_only', 'event_scheduler')";

/// Semi-sync and `read_only` at one moment. Reading it needs no privilege and takes no lock.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CommitGate {
    /// `None` where MySQL's plugin is not installed.
    pub semi_sync: Option<SemiSync>,
    /// Semi-sync is set to never fall back to asynchronous replication.
    pub unlimited: bool,
    pub read_only: bool,
    /// COMMITs that have returned under semi-sync, with or without an ACK.
    pub returned: u64,
}

impl CommitGate {
    pub async fn read(session: &mut Session) -> Result<CommitGate, Error> {
        Ok(CommitGate::of(&CommitGate::sample(session).await?))
    }

    /// Semi-sync's settings and status, `read_only` and `event_scheduler`.
    pub async fn sample(session: &mut Session) -> Result<Variables, Error> {
        if session.flavor() != Flavor::Mariadb {
            return CommitGate::poll(session).await;
        }
        // An account statement may be waiting for the ACK of an agent that is not attached yet.
        let settings =
            Variables::read(session, &format!("SHOW GLOBAL VARIABLES WHERE {VARIABLES}")).await?;
        Ok(settings.iter().chain(Variables::semi_sync_status(session).await?.iter()).collect())
    }

    /// The same in one statement, for frequent use. On MariaDB it waits for any account statement.
    pub async fn poll(session: &mut Session) -> Result<Variables, Error> {
        Variables::with_semi_sync_status(session, VARIABLES).await
    }

    pub fn of(variables: &Variables) -> CommitGate {
        let number = |name: &str| -> u64 {
            let get = |word| variables.get(&format!("rpl_semi_sync_{word}_{name}"));
            get("source").or_else(|| get("master")).and_then(|text| text.parse().ok()).unwrap_or(0)
        };
        let waits_alone = variables.is_on("rpl_semi_sync_source_wait_no_replica")
            || variables.is_on("rpl_semi_sync_master_wait_no_slave");
        CommitGate {
            semi_sync: SemiSync::of(variables, variables),
            unlimited: waits_alone && number("timeout") >= UNLIMITED,
            read_only: variables.is_on("read_only"),
            returned: number("yes_tx").wrapping_add(number("no_tx")),
        }
    }

    /// Semi-sync is switched on.
    pub fn enabled(&self) -> bool {
        self.semi_sync.as_ref().is_some_and(|now| now.enabled)
    }

    /// A COMMIT waits for an ACK, however long that takes.
    pub fn holds(&self) -> bool {
        self.unlimited && self.semi_sync.as_ref().is_some_and(|now| now.enabled && now.active)
    }

    /// Ordinary clients can commit without an ACK.
    pub fn is_open(&self) -> bool {
        !self.holds() && !self.read_only
    }

    /// Switches semi-sync off, which answers OK to every waiting COMMIT. Only on an operator's order (I3).
    pub async fn force_off(&self, session: &mut Session) -> Result<(), Error> {
        super::flushes::restore(session).await?;
        if let Some(now) = self.semi_sync.as_ref().filter(|now| now.enabled) {
            session.execute(format!("SET GLOBAL {}=0", now.switch)).await?;
            super::leave_semi_sync(session).await?;
        }
        Ok(())
    }
}
