//! The error that reaches a supervisor, a command or an HTTP client.
//!
//! A module keeps an error type of its own only if callers match on it. Such an error becomes the cause of an [`Error`].

use std::error::Error as StdError;
use std::fmt;

use crate::cluster::{ErrorClass, causes};
use crate::explain::{Code, Coded, of_log};

/// A failure, with its PLM code for the operator and its class for the supervisor.
#[derive(Debug)]
pub struct Error(Box<Parts>);

#[derive(Debug)]
struct Parts {
    class: ErrorClass,
    code: Code,
    /// What failed, and what to do. `None` if the cause says that.
    message: Option<String>,
    cause: Option<Box<dyn StdError + Send + Sync>>,
}

impl Error {
    pub fn new(class: ErrorClass, code: Code, message: impl Into<String>) -> Error {
        Error(Box::new(Parts { class, code, message: Some(message.into()), cause: None }))
    }

    pub fn retry(code: Code, message: impl Into<String>) -> Error {
        Error::new(ErrorClass::Retry, code, message)
    }

    pub fn reconnect(code: Code, message: impl Into<String>) -> Error {
        Error::new(ErrorClass::Reconnect, code, message)
    }

    pub fn fatal(code: Code, message: impl Into<String>) -> Error {
        Error::new(ErrorClass::Fatal, code, message)
    }

    /// A task has panicked, or has ended while another still needed it.
    pub fn task_failed() -> Error {
        Error::fatal(Code::DEFECT, "a task of the agent failed")
    }

    /// An error that reads exactly as `cause` does.
    pub fn wrap(
        class: ErrorClass,
        code: Code,
        cause: impl StdError + Send + Sync + 'static,
    ) -> Error {
        Error(Box::new(Parts { class, code, message: None, cause: Some(Box::new(cause)) }))
    }

    #[must_use]
    pub fn because(mut self, cause: impl StdError + Send + Sync + 'static) -> Error {
        self.0.cause = Some(Box::new(cause));
        self
    }

    /// An error with the same class and code, whose cause is this one.
    #[must_use]
    pub fn context(self, message: impl Into<String>) -> Error {
        Error::new(self.class(), self.code(), message).because(self)
    }

    pub fn class(&self) -> ErrorClass {
        self.0.class
    }

    pub fn code(&self) -> Code {
        self.0.code
    }

    /// The direct cause, if it is a `T`.
    pub fn cause<T: StdError + 'static>(&self) -> Option<&T> {
        self.0.cause.as_ref()?.downcast_ref()
    }

    /// Whether the direct cause is a `T`.
    pub fn is<T: StdError + 'static>(&self) -> bool {
        self.cause::<T>().is_some()
    }

    /// Takes the direct cause if it is a `T`, and otherwise returns this error unchanged.
    pub fn into_cause<T: StdError + 'static>(mut self) -> Result<T, Error> {
        let cause = self.0.cause.take_if(|cause| cause.is::<T>());
        cause.and_then(|cause| cause.downcast().ok()).map(|cause| *cause).ok_or(self)
    }

    /// The code, and the message with its causes, as for an alarm.
    pub fn coded(&self) -> Coded {
        Coded::new(self.code(), causes(self))
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0.message {
            Some(message) => f.write_str(message),
            None => self.0.cause.iter().try_for_each(|cause| fmt::Display::fmt(cause, f)),
        }
    }
}

impl StdError for Error {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        let cause = self.0.cause.as_deref()?;
        if self.0.message.is_some() { Some(cause) } else { cause.source() }
    }
}

/// Lets `?` wrap error types that have `class` and `code` methods.
#[macro_export]
macro_rules! wrap_errors {
    ($($kind:ty),+) => {$(
        impl From<$kind> for $crate::Error {
            fn from(error: $kind) -> $crate::Error {
                $crate::Error::wrap(error.class(), error.code(), error)
            }
        }
    )+};
}

wrap_errors!(crate::wire::Error);

impl From<wal::Error> for Error {
    fn from(error: wal::Error) -> Error {
        // The next attempt finds out what is missing, and corruption is repaired meanwhile.
        let class = match error {
            wal::Error::Cut(_) | wal::Error::Gone { .. } | wal::Error::Damaged { .. } => {
                ErrorClass::Retry
            }
            _ => ErrorClass::Fatal,
        };
        Error::new(class, of_log(&error), "cannot access the log").because(error)
    }
}

impl From<Coded> for Error {
    fn from(refusal: Coded) -> Error {
        Error::fatal(refusal.code, refusal.text)
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[test]
    fn each_message_of_a_chain_is_printed_once_and_the_code_is_the_innermost() {
        let disk = || io::Error::other("disk");
        let wrapped = Error::wrap(ErrorClass::Retry, Code::LOG_IO, disk()).context("cannot save");
        let caused = Error::retry(Code::LOG_IO, "cannot save").because(disk());
        for error in [wrapped, caused] {
            assert_eq!(error.coded(), Coded::new(Code::LOG_IO, "cannot save: disk"));
            assert_eq!(error.class(), ErrorClass::Retry);
        }
    }

    #[test]
    fn a_cause_of_another_type_stays_in_the_error() {
        let error = Error::fatal(Code::LOG_IO, "cannot save").because(io::Error::other("disk"));
        let error = error.into_cause::<fmt::Error>().unwrap_err();
        assert_eq!(error.into_cause::<io::Error>().unwrap().to_string(), "disk");
    }
}
