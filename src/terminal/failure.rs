//! Turns the failure of a subcommand or role into one message with its code.

use std::error::Error;
use std::io;
use std::process::ExitCode;

use plimsoll_coordinator::store;
use tokio::task::JoinError;

use crate::cluster::{BadName, causes};
use crate::explain::{Code, Coded, of_log};
use crate::{apply, changes, config, log, report, server, tail, token, wire};

/// A missing argument for which no default was found. The exit code is 2, as for clap's errors.
#[derive(Debug)]
pub(crate) struct Usage(pub String);

impl std::fmt::Display for Usage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl Error for Usage {}

/// The failure with the code of the first of its causes that has one, or `otherwise`.
pub(crate) fn coded(error: &anyhow::Error, otherwise: Code) -> Coded {
    // A context's type is found only by downcasting the whole error, not the errors of its chain.
    let explicit = error.downcast_ref::<Coded>().map(|coded| coded.code);
    let code = explicit.or_else(|| error.chain().find_map(code)).unwrap_or(otherwise);
    Coded { code, text: causes(error.as_ref()) }
}

fn code(error: &(dyn Error + 'static)) -> Option<Code> {
    macro_rules! first_of {
        ($($kind:ty => $code:expr),* $(,)?) => {
            None$(.or_else(|| error.downcast_ref::<$kind>().map($code)))*
        };
    }
    first_of![
        Coded => |error| error.code,
        plimsoll_node::Error => plimsoll_node::Error::code,
        apply::Error => apply::Error::code,
        changes::Error => changes::Error::code,
        config::Error => config::Error::code,
        log::Error => log::Error::code,
        plimsoll_postgres::Error => plimsoll_postgres::Error::code,
        report::Error => report::Error::code,
        server::Error => server::Error::code,
        store::Error => store::Error::code,
        tail::Error => tail::Error::code,
        token::Error => token::Error::code,
        wire::Error => wire::Error::code,
        wal::Error => of_log,
        BadName => |_| Code::WRONG_MEMBER,
        JoinError => |_| Code::DEFECT,
    ]
}

/// For a subcommand that only prints: a broken pipe is no failure, because the reader may have seen enough (`| head`).
pub(crate) fn printed(done: anyhow::Result<ExitCode>) -> anyhow::Result<ExitCode> {
    match done {
        Err(error) if is_broken_pipe(&error) => Ok(ExitCode::SUCCESS),
        done => done,
    }
}

/// Only where the write to standard output itself failed: with context, it is something else's pipe.
fn is_broken_pipe(error: &anyhow::Error) -> bool {
    let io = error.downcast_ref::<io::Error>();
    io.is_some_and(|error| error.kind() == io::ErrorKind::BrokenPipe)
}

#[cfg(test)]
mod tests {
    use anyhow::Context;

    use super::*;

    #[test]
    fn the_code_is_that_of_the_cause_that_has_one() {
        let full = io::Error::from(io::ErrorKind::StorageFull);
        let cause = wal::Error::Full { path: "log".into(), source: full };
        let error: anyhow::Result<()> = Err(log::Error::Log(cause)).context("the log has stopped");
        let found = coded(&error.unwrap_err(), Code::SYSTEM);
        assert_eq!(found.code, Code::DISK_FULL);
        assert!(found.text.starts_with("the log has stopped: the log has failed"), "{found}");
        let unknown = anyhow::anyhow!("no thread").context("start the runtime");
        assert_eq!(coded(&unknown, Code::SYSTEM).code, Code::SYSTEM);
    }

    #[test]
    fn only_a_closed_standard_output_is_silent() {
        let pipe = || anyhow::Error::new(io::Error::from(io::ErrorKind::BrokenPipe));
        assert!(printed(Err(pipe())).is_ok());
        let other = anyhow::Error::new(io::Error::other("disk"));
        assert!(printed(Err(other)).is_err());
    }
}
