//! The result of the eligibility checks, as status shows it.

use plimsoll_node::explain::{Code, Coded};

/// Whether a server may be promoted and may serve reads.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Decision {
    /// Why it must not be promoted, the worst first.
    pub reasons: Vec<Coded>,
}

impl Decision {
    /// Why it must not serve reads. Missing accounts do not prevent them.
    pub fn unreadable(&self) -> Option<&Coded> {
        self.reasons.iter().find(|reason| reason.code != Code::ACCOUNTS_MISSING)
    }

    /// The reasons that need an operator, as one alarm.
    pub fn alarm(&self) -> Option<Coded> {
        let found = || self.reasons.iter().filter(|reason| reason.code != Code::NOT_COMPARED);
        let texts: Vec<&str> = found().map(|reason| reason.text.as_str()).collect();
        let effect = match self.unreadable() {
            Some(_) => "excluded from promotion and reads",
            None => "excluded from promotion",
        };
        Some(Coded::new(found().next()?.code, texts.join(". Also, ")).of(effect))
    }
}
