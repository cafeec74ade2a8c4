//! Raises the active log format once every member can read the newer one.

use plimsoll_node::cluster::{LogFormat, MemberName};
use plimsoll_node::explain::{Code, Coded};

use super::{Asker, Command, Engine};

/// The outcome of a request to raise the log format.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Finalizing {
    /// The format is durably raised. That cannot be undone.
    Raised {
        from: LogFormat,
        to: LogFormat,
    },
    /// The newest format that this coordinator knows was already active.
    InForce(LogFormat),
    Refused(Coded),
}

impl Engine {
    /// Raises the format to the newest one for a MySQL source. Every member must be able to read it, even one
    /// that is down: it could otherwise neither receive the log nor promise when it returns.
    pub(super) fn finalize(&mut self, asker: Asker) -> Vec<Command> {
        let (from, to) = (self.state.log_format, LogFormat::CURRENT);
        let answer = |finalizing| Command::Finalizing(asker, finalizing);
        if from >= to {
            return vec![answer(Finalizing::InForce(from))];
        }
        let members = self.state.members.iter();
        let in_the_way: Vec<String> =
            members.filter_map(|member| self.why_not_format(&member.name, to)).collect();
        if !in_the_way.is_empty() {
            let text = format!(
                "log format {to} cannot be enabled yet: {}. Upgrade and start their agents, then \
                 try again",
                in_the_way.join("; ")
            );
            return vec![answer(Finalizing::Refused(Coded::new(Code::FINALIZE_REFUSED, text)))];
        }
        self.state.log_format = to;
        vec![self.save(), answer(Finalizing::Raised { from, to }), Command::Publish]
    }

    fn why_not_format(&self, member: &MemberName, format: LogFormat) -> Option<String> {
        match self.registered.get(member) {
            None => Some(format!(
                "{member} has not registered since this coordinator started, so its supported \
                 formats are unknown"
            )),
            Some(known) if !known.log_formats.read(format) => {
                Some(format!("{member} reads formats up to {}", known.log_formats.newest))
            }
            Some(_) => None,
        }
    }
}
