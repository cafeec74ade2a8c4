//! Errors of a SQL session.

use std::time::Duration;

use plimsoll_node::cluster::ErrorClass;
use plimsoll_node::explain::Code;

use super::version;

/// Marks the [`Error::Answer`] that refuses a server for its version.
pub(super) const UNSUPPORTED: &str = "@@version";
/// Marks the one that refuses a statement at an external source.
pub(super) const REFUSED: &str = "a change of an external source";
/// Marks the one for a session that has reached another server.
pub(super) const MOVED: &str = "the identity of an external source";

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No connection, or it broke.
    #[error("cannot connect to {}: {}; check that the server is running at that address", address(host, *port), driver_text(r#source))]
    Connect { host: String, port: u16, r#source: Box<mysql_async::Error> },
    /// The user or password is wrong, or the account does not admit this host.
    #[error("{} refuses user {user:?}: {message}; check the user name and password", address(host, *port))]
    Login { host: String, port: u16, user: String, message: String },
    /// Every connection of the server is in use.
    #[error(
        "{} has no connection left ({message}); raise max_connections, or set fallback_port to the \
         server's admin_port (MySQL, with admin_address) or extra_port (MariaDB)", address(host, *port)
    )]
    Full { host: String, port: u16, message: String },
    /// The connection broke during a statement.
    #[error("the connection to the server was lost: {}", driver_text(r#source))]
    Lost { r#source: Box<mysql_async::Error> },
    /// No answer in time.
    #[error("no answer from the server within {waited:?} to {what}")]
    Deadline {
        /// The statement or operation.
        what: String,
        waited: Duration,
    },
    /// The server answered a statement with an error.
    #[error("the server returned error {code} ({state}): {message}")]
    Server { code: u16, state: String, message: String },
    /// The account lacks a privilege.
    #[error("the agent's account may not {what}: {message}; grant it {privileges} on *.*")]
    Privilege {
        /// What was tried.
        what: &'static str,
        /// What to grant.
        privileges: &'static str,
        message: String,
    },
    /// The server has no semi-sync replication.
    #[error(
        "semi-synchronous replication is not available here: {message}; install the server's \
         semi-sync plugin (MySQL: semisync_source.so in plugin_dir; MariaDB has it built in)"
    )]
    SemiSyncUnavailable {
        /// The server's error.
        message: String,
    },
    /// A setting has another value than we have just set.
    #[error(
        "{variable} is {found:?} after it was set to {wanted:?}; check whether another tool \
         changes it"
    )]
    SettingNotApplied { variable: String, wanted: String, found: String },
    /// COMMITs wait for an ACK at a server that is to be a replica.
    #[error(
        "{sessions} COMMITs on this replica wait for a semi-sync acknowledgement that will never \
         come: kill those sessions or restart the server; the agent then continues"
    )]
    Waiting { sessions: u64 },
    /// A server that is to replicate natively has transactions of its own.
    #[error(
        "this server has executed {gtids}, which the source has not; native replication would not \
         notice these errant transactions. Rebuild it from a backup of the source"
    )]
    Foreign { gtids: String },
    /// Writes could not be blocked in time.
    #[error(
        "a statement or COMMIT on the server did not finish within {seconds} s, so nothing was \
         changed: retry when it has finished (see SHOW PROCESSLIST)"
    )]
    WritesNotBlocked { seconds: u32 },
    /// Native replication does not run as it was set up.
    #[error("native replication is not running: {why}")]
    Replication { why: String },
    /// The server writes no binlog.
    #[error("the server writes no binlog: start it with --log-bin (and binlog_format=ROW)")]
    NoBinlog,
    /// An unexpected result, or one that names an unsupported version.
    #[error("{}", answer_text(what, found))]
    Answer {
        /// What was asked.
        what: &'static str,
        /// The result.
        found: String,
    },
    /// An error of the driver that is neither connection nor server.
    #[error("MySQL driver error: {source}")]
    Driver {
        #[source]
        source: Box<mysql_async::Error>,
    },
}

/// The driver puts "Input/output error: " twice before any failure of a connection, which suggests a disk. Its errors
/// are in fields spelled `r#source`, which thiserror leaves out of the chain of causes.
fn driver_text(error: &mysql_async::Error) -> String {
    match error {
        mysql_async::Error::Io(mysql_async::IoError::Io(error)) => error.to_string(),
        mysql_async::Error::Io(error) => error.to_string(),
        _ => error.to_string(),
    }
}

/// The text of [`Error::Answer`].
fn answer_text(what: &str, found: &str) -> String {
    match what {
        UNSUPPORTED => format!(
            "unsupported server version: {found} is not supported, and nothing was changed on it; \
             upgrade the server. Supported: {}",
            version::SUPPORTED
        ),
        REFUSED => {
            format!("the source is external, so Plimsoll only reads there; {found} was not sent")
        }
        MOVED => format!("the source's address now leads to another server, {found}"),
        _ => format!("the server's answer to {what} is not understood: {found:?}"),
    }
}

/// `host:port`; port 0 means that `host` is the path of a Unix socket.
pub(super) fn address(host: &str, port: u16) -> String {
    if port == 0 { host.to_owned() } else { plimsoll_node::address::join(host, port) }
}

/// Transient errors: lock wait timeout, deadlock, and MySQL's "lock wait aborted" under group commit.
const TRANSIENT: [u16; 3] = [1205, 1213, 3572];
/// The server is going down, or ended this session: a new session may work.
/// During its shutdown, MySQL fails logged COMMITs with 3100.
const GOING_DOWN: [u16; 10] = [1053, 1152, 1153, 1158, 1159, 1160, 1161, 1927, 3100, 4031];
/// Access denied for lack of a privilege.
const NO_PRIVILEGE: [u16; 4] = [1044, 1142, 1227, 3892];
/// At a login: the host is blocked or not allowed, the authentication method is unsupported, TLS is required, or the
/// account is blocked or locked.
const NO_LOGIN: [u16; 7] = [1129, 1130, 1251, 3159, 3955, 4150, 4151];
/// At a login: `max_user_connections`, or another resource limit of the account.
const ACCOUNT_LIMIT: [u16; 2] = [1203, 1226];

impl Error {
    /// Whether a login was refused because the account has reached one of its limits.
    pub fn is_account_limit(&self) -> bool {
        matches!(self, Error::Connect { source, .. }
            if matches!(&**source, mysql_async::Error::Server(error) if ACCOUNT_LIMIT.contains(&error.code)))
    }

    pub fn class(&self) -> ErrorClass {
        match self {
            Error::Waiting { .. } | Error::WritesNotBlocked { .. } => ErrorClass::Retry,
            Error::Connect { .. }
            | Error::Full { .. }
            | Error::Lost { .. }
            | Error::Deadline { .. }
            | Error::Answer { what: MOVED, .. } => ErrorClass::Reconnect,
            Error::Server { code, .. } if TRANSIENT.contains(code) => ErrorClass::Retry,
            // Killed (1317 query, 1927 connection) or shutting down. A new session resumes from the checkpoint.
            Error::Server { code, .. } if GOING_DOWN.contains(code) || *code == 1317 => {
                ErrorClass::Reconnect
            }
            // 3032: offline mode. The operator will end it.
            Error::Server { code: 3032, .. } => ErrorClass::Reconnect,
            _ => ErrorClass::Fatal,
        }
    }

    pub fn code(&self) -> Code {
        match self {
            Error::Connect { .. } => Code::SERVER_UNREACHABLE,
            Error::Login { .. } => Code::SERVER_LOGIN,
            Error::Full { .. } => Code::SERVER_FULL,
            Error::Lost { .. } => Code::SERVER_LOST,
            Error::Deadline { .. } => Code::SERVER_SILENT,
            Error::Server { code, .. } if GOING_DOWN.contains(code) => Code::SERVER_LOST,
            Error::Server { .. } => Code::SERVER_REFUSES,
            Error::Privilege { .. } => Code::SERVER_PRIVILEGE,
            Error::SemiSyncUnavailable { .. } => Code::SEMI_SYNC_UNAVAILABLE,
            Error::SettingNotApplied { .. } => Code::SETTING_NOT_TAKEN,
            Error::Waiting { .. } => Code::REPLICA_COMMITS_WAIT,
            Error::Foreign { .. } | Error::Replication { .. } | Error::WritesNotBlocked { .. } => {
                Code::NATIVE_REFUSED
            }
            Error::NoBinlog => Code::NOT_A_SOURCE,
            Error::Answer { what: UNSUPPORTED, .. } => Code::SERVER_VERSION,
            Error::Answer { what: REFUSED, .. } => Code::EXTERNAL_SOURCE,
            Error::Answer { what: MOVED, .. } => Code::OTHER_SERVER,
            Error::Answer { .. } | Error::Driver { .. } => Code::SERVER_ANSWER,
        }
    }

    /// Whether the account, its privileges or the TLS settings must change before another attempt can succeed.
    pub fn is_denial(&self) -> bool {
        use mysql_async::{Error as Driver, IoError};
        match self {
            Error::Login { .. } | Error::Privilege { .. } => true,
            Error::Server { code, .. } => NO_PRIVILEGE.contains(code),
            Error::Connect { source, .. } => match &**source {
                Driver::Server(error) => NO_LOGIN.contains(&error.code),
                // This is how the tunnel reports a server without TLS, or with a certificate that is not accepted.
                Driver::Io(IoError::Io(error)) => error.kind() == std::io::ErrorKind::InvalidData,
                _ => false,
            },
            _ => false,
        }
    }

    /// The server's error number, where a server answered.
    pub fn number(&self) -> Option<u16> {
        match self {
            Error::Server { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// Turns a refusal for lack of privilege into one that says what to grant.
    #[must_use]
    pub fn or_privilege(self, what: &'static str, privileges: &'static str) -> Error {
        match self {
            Error::Server { code, message, .. } if NO_PRIVILEGE.contains(&code) => {
                Error::Privilege { what, privileges, message }
            }
            other => other,
        }
    }

    pub(super) fn from_driver(source: mysql_async::Error) -> Error {
        use mysql_async::{DriverError, Error as Driver};
        match source {
            Driver::Server(error) => {
                Error::Server { code: error.code, state: error.state, message: error.message }
            }
            Driver::Io(_) | Driver::Driver(DriverError::ConnectionClosed) => {
                Error::Lost { source: Box::new(source) }
            }
            _ => Error::Driver { source: Box::new(source) },
        }
    }
}

plimsoll_node::wrap_errors!(Error);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_connection_reports_the_system_error() {
        let reset = || std::io::Error::other("connection reset").into();
        let reported = |error: Error| plimsoll_node::cluster::causes(&error);
        assert_eq!(
            reported(Error::from_driver(reset())),
            "the connection to the server was lost: connection reset"
        );
        assert_eq!(
            reported(Error::Connect { host: "db1".into(), port: 3306, source: Box::new(reset()) }),
            "cannot connect to db1:3306: connection reset; check that the server is running at that address"
        );
    }

    fn server(code: u16) -> Error {
        Error::Server { code, state: "HY000".into(), message: "words".into() }
    }

    #[test]
    fn transient_errors_are_retried_and_others_are_fatal() {
        for (code, class) in [
            (1205, ErrorClass::Retry),
            (1213, ErrorClass::Retry),
            (1053, ErrorClass::Reconnect),
            (3100, ErrorClass::Reconnect),
            (1317, ErrorClass::Reconnect),
            (1062, ErrorClass::Fatal),
            (1146, ErrorClass::Fatal),
        ] {
            assert_eq!(server(code).class(), class, "{code}");
        }
    }

    #[test]
    fn a_missing_privilege_names_the_grant() {
        let error = server(1227).or_privilege("enable semi-sync", "SUPER");
        assert!(error.to_string().contains("grant it SUPER"), "{error}");
        assert!(matches!(server(1062).or_privilege("x", "y"), Error::Server { .. }));
    }
}
