//! Classifies the error that stopped an applier. [pure]

use plimsoll_mysql::server;
use plimsoll_node::cluster::MemberName;
use plimsoll_node::explain::Coded;

use super::refused;
use crate::apply::{Error, RecordLocation};

/// Why an applier is stopped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stop {
    pub error: Coded,
    /// The record, if skipping its transaction would get past the error.
    pub(super) place: Option<RecordLocation>,
    /// The server answered the transaction with an error, so its outcome is known.
    pub(super) rejected: bool,
}

impl From<Coded> for Stop {
    /// An error that no transaction has caused.
    fn from(error: Coded) -> Stop {
        Stop { error, place: None, rejected: false }
    }
}

impl Stop {
    pub fn of(error: &Error) -> Stop {
        let mut stop = Stop::from(Coded::new(error.code(), error.to_string()));
        if let Error::At { place, source } = error {
            let other_cause = matches!(
                **source,
                Error::Log(_)
                    | Error::ReaderGone
                    | Error::StrayIntent { .. }
                    | Error::BadRow { .. }
            );
            stop.place = (!other_cause).then(|| RecordLocation::clone(place));
            stop.rejected = matches!(
                **source,
                Error::ExpectedError { .. }
                    | Error::Server(server::Error::Server { .. } | server::Error::Privilege { .. })
            );
        }
        stop
    }

    /// The error, and the commands that resolve it.
    pub(in crate::apply) fn alarm(&self, member: &MemberName) -> Coded {
        let retry = format!("After a repair, run `plimsoll replica retry {member}`");
        let commands = match &self.place {
            None => retry,
            Some(RecordLocation { lsn, .. }) => format!(
                "`plimsoll replica show {member}` prints the transaction. {retry}, or skip it with \
                 `plimsoll replica skip {member} --lsn {lsn} --reason TEXT`"
            ),
        };
        let text = self.error.text.trim_end_matches('.');
        Coded::new(self.error.code, format!("{text}. {commands}"))
    }

    pub(super) fn skippable(&self) -> Result<&RecordLocation, Coded> {
        self.place.as_ref().ok_or_else(|| {
            refused(format!(
                "the applier's error is not caused by one transaction, so a skip would not help: \
                 see `plimsoll explain {}`",
                self.error.code
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_node::explain::Code;
    use wal::{Lsn, Timestamp};

    use super::*;

    #[test]
    fn only_the_error_of_one_transaction_offers_a_skip() {
        let (lsn, timestamp) = (Lsn::new(7).unwrap(), Timestamp::from_bits(513).unwrap());
        let place =
            RecordLocation { lsn, timestamp, gtid: None, position: None, tables: Vec::new() };
        let missing =
            server::Error::Server { code: 1032, state: "HY000".into(), message: "".into() };
        for (error, skippable, rejected) in [
            (Error::from(missing).at(&place), true, true),
            (Error::Ambiguous.at(&place), true, false),
            (Error::NotApplicable { what: "INCIDENT".into() }.at(&place), true, false),
            (Error::StrayIntent { intent: 3, next: lsn }.at(&place), false, false),
            (Error::NoPosition { example: "d.t".into() }, false, false),
        ] {
            let stop = Stop::of(&error);
            let alarm = stop.alarm(&MemberName::new("s2").unwrap()).text;
            let refusal = stop.skippable().err().map(|refusal| refusal.code);
            assert_eq!(refusal, (!skippable).then_some(Code::SKIP_REFUSED), "{error}");
            assert_eq!(stop.rejected, rejected, "{error}");
            assert_eq!(alarm.contains("replica skip s2 --lsn 7"), skippable, "{alarm}");
            assert!(alarm.contains("replica retry s2"), "{alarm}");
        }
    }
}
