//! Configuration errors, worded so that an operator can act on them.

use std::io;
use std::path::PathBuf;

use crate::cluster::ErrorClass;
use crate::explain::Code;

/// An unusable configuration. Each message names the file, the key, the problem and the fix.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file is not there, or not readable.
    #[error(
        "{}: cannot be read; pass --config a text file that this user can read",
        file.display()
    )]
    Read {
        file: PathBuf,
        #[source]
        source: io::Error,
    },
    /// Invalid TOML, an unknown key, or a value of the wrong type. Never shows the line itself.
    #[error(
        "{}:{line}: {message}; `plimsoll config example` shows every key",
        file.display(), message = message.trim_end()
    )]
    Syntax {
        file: PathBuf,
        /// From 1.
        line: usize,
        /// The parser's message.
        message: String,
    },
    /// An invalid value.
    #[error("{}: {key}: {problem}", file.display())]
    Key {
        file: PathBuf,
        /// Dotted path of the key: `agent.server.port`.
        key: &'static str,
        problem: Problem,
    },
    /// The file is valid, but has no table for this role.
    #[error(
        "{}: has no [{table}] table; add one (see `plimsoll config example`) or use another file", file.display()
    )]
    NoTable {
        file: PathBuf,
        /// The role's table.
        table: &'static str,
    },
}

impl Error {
    pub fn class(&self) -> ErrorClass {
        ErrorClass::Fatal
    }

    pub fn code(&self) -> Code {
        match self {
            Error::Read { .. } => Code::CONFIG_UNREADABLE,
            Error::Syntax { .. } => Code::CONFIG_SYNTAX,
            Error::Key { problem, .. } => problem.code(),
            Error::NoTable { .. } => Code::CONFIG_NO_TABLE,
        }
    }
}

/// What is wrong with one key, and how to fix it.
#[derive(Debug, thiserror::Error)]
pub enum Problem {
    /// Not of the form `host:port`.
    #[error("{0:?} is not a valid address; write host:port with a port from 1 to 65535")]
    Address(String),
    /// A wildcard address, which others cannot connect to.
    #[error(
        "{0:?} is a wildcard address; with several coordinators, write the address at which others \
         reach this coordinator"
    )]
    WildcardAddress(String),
    /// Not the URL of an etcd node.
    #[error("{0:?} is not a valid etcd URL; write http://HOST:PORT or https://HOST:PORT")]
    Endpoint(String),
    /// The same address for two things.
    #[error("{address:?} is also {other}; give each its own port")]
    SameAddress {
        address: String,
        /// The other key.
        other: String,
    },
    #[error("{0:?} is not a valid cluster name; use 1 to 63 letters, digits, '_', '.' or '-'")]
    ClusterName(String),
    /// Neither or both sources of a secret.
    #[error(
        "needs exactly one of {file} and {env}; secrets cannot be written in the configuration \
         itself"
    )]
    SecretChoice {
        /// Key that names a file.
        file: &'static str,
        /// Key that names a variable.
        env: &'static str,
    },
    /// The secret's file cannot be read.
    #[error("{} cannot be read ({error}); it must be a text file that this user, and no other, can \
         read", path.display())]
    SecretFile { path: PathBuf, error: io::Error },
    /// The secret's environment variable cannot be read.
    #[error(
        "environment variable {0} is not set, or is not valid UTF-8; set it, or use a file instead"
    )]
    SecretEnv(String),
    /// Short enough to be guessed.
    #[error(
        "the secret has {bytes} bytes; it needs at least {least} \
         (`head -c 32 /dev/urandom | base64` makes one)"
    )]
    SecretShort { bytes: usize, least: usize },
    /// Too large to be a secret: probably the wrong file.
    #[error("the secret has more than {0} bytes; check that this is the right file")]
    SecretLong(usize),
    /// More lines than a rotation needs.
    #[error("has {lines} lines, one secret each; at most {most} are accepted at a time")]
    SecretCount { lines: usize, most: usize },
    /// The token cannot be sent in an HTTP header.
    #[error(
        "a token must be printable ASCII without spaces (`head -c 32 /dev/urandom | base64` makes \
         one)"
    )]
    TokenCharacters,
    /// Anyone who reaches the port could use it.
    #[error(
        "no credential is configured; set token_file (or token_env), or client_ca in tls. On \
         loopback addresses, open = true disables authentication"
    )]
    NoCredential,
    /// `open` contradicts a credential.
    #[error("is true, but a token or client_ca is set; remove one of them")]
    OpenWithCredential,
    /// `open` on an address that other hosts can reach.
    #[error(
        "{0:?} is not a loopback address, so [http] open = true is not allowed; set token_file \
         instead"
    )]
    OpenAddress(String),
    /// Not the URL of an object store.
    #[error(
        "is not an archive URL; write s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, \
         az://CONTAINER/PREFIX or file:///DIRECTORY, without credentials"
    )]
    Archive,
    /// A problem with the archive's credentials file.
    #[error("{0}; the file takes one NAME=VALUE per line, such as AWS_ACCESS_KEY_ID=...")]
    Credentials(String),
    #[error("is empty; {0}")]
    Empty(&'static str),
    #[error("{0:?} is listed twice; remove the duplicate")]
    Twice(String),
    /// An invalid number of timestamp servers.
    #[error("is {timestamps}; it must be odd, at most 9, and no more than the {members} members")]
    TimestampCount { timestamps: usize, members: usize },
    /// Not a binlog position or GTID set.
    #[error(
        "{0:?} is not a start position; write \"current\", \"earliest\", FILE:POS \
         (\"bin.000042:4\") or a GTID set (\"uuid:1-30\", \"0-1-100\")"
    )]
    Start(String),
    /// A number or amount out of range.
    #[error("is {value}; it must be between {least} and {most}")]
    Range {
        value: String,
        /// Lower bound, included.
        least: String,
        /// Upper bound, included.
        most: String,
    },
    /// `verify-ca` needs a CA.
    #[error("is missing; tls = \"{0}\" needs the PEM file of the trusted CA")]
    MissingCa(&'static str),
    /// A CA would be silently unused in this TLS mode.
    #[error("is set, but would not be used; choose tls = \"verify-ca\" or \"verify-full\"")]
    UnusedCa,
    /// A server of the cluster's own is replicated whole.
    #[error("is set, but would not be used; remove it, or set external = true")]
    NotExternal,
    /// A key is of no use alone.
    #[error("is missing; tls_key needs the PEM file of its certificate")]
    MissingCertificate,
    /// The source is not a member.
    #[error("{0:?} is not in coordinator.members; add it there or name one that is")]
    UnknownSource(String),
    /// A witness has no server, so it cannot be the source.
    #[error("{0:?} is a witness and has no server; name a member with a server")]
    WitnessSource(String),
    /// The quorum is larger than the cluster.
    #[error(
        "tolerating the loss of {tolerate} needs {} members that flush before COMMIT returns, but \
         there are {members}; add members or lower it", tolerate + 1
    )]
    TooFewMembers { tolerate: usize, members: usize },
    /// The quorum is larger than the number of members that can apply.
    #[error(
        "\"applied\" with tolerate = {tolerate} needs {} members with a server (the source is one \
         of them), but there are {servers}; add replicas, lower tolerate, or use \"flushed\"",
        tolerate + 1
    )]
    TooFewAppliers {
        tolerate: usize,
        /// Members that are not witnesses.
        servers: usize,
    },
    /// A member has no failure domain, and the quorum policy needs one.
    #[error("requires failure domains, but {0:?} has none; set domain = \"...\" for every member")]
    NoDomain(String),
    /// The quorum policy needs more failure domains than there are.
    #[error(
        "is {least}, but the members are in {there} failure domains; add members in other domains \
         or lower it"
    )]
    TooFewDomains {
        least: usize,
        /// The number of domains among all members.
        there: usize,
    },
    /// The quorum policy needs more failure domains than have a member that can apply.
    #[error(
        "\"applied\" with domains = {least} needs servers in that many failure domains, but they \
         are in {there}; add replicas in other domains, lower domains, or use \"flushed\""
    )]
    TooFewAppliedDomains {
        least: usize,
        /// The number of domains among the members that are not witnesses.
        there: usize,
    },
    /// Two tables of one file disagree.
    #[error("{name:?} {what}; make [agent] and coordinator.members agree")]
    Disagree {
        /// The member.
        name: String,
        /// The disagreement.
        what: &'static str,
    },
}

impl Problem {
    pub fn code(&self) -> Code {
        match self {
            Problem::Address(_)
            | Problem::WildcardAddress(_)
            | Problem::Endpoint(_)
            | Problem::SameAddress { .. } => Code::CONFIG_ADDRESS,
            Problem::SecretChoice { .. }
            | Problem::SecretFile { .. }
            | Problem::SecretEnv(_)
            | Problem::SecretShort { .. }
            | Problem::SecretLong(_)
            | Problem::SecretCount { .. }
            | Problem::TokenCharacters => Code::CONFIG_SECRET,
            Problem::ClusterName(_)
            | Problem::Empty(_)
            | Problem::Twice(_)
            | Problem::Start(_)
            | Problem::NotExternal
            | Problem::Range { .. } => Code::CONFIG_VALUE,
            Problem::NoCredential | Problem::OpenWithCredential | Problem::OpenAddress(_) => {
                Code::CONFIG_HTTP
            }
            Problem::Archive | Problem::Credentials(_) => Code::ARCHIVE_CONFIG,
            Problem::TimestampCount { .. } => Code::CONFIG_TIMESTAMP_COUNT,
            Problem::MissingCa(_) | Problem::UnusedCa | Problem::MissingCertificate => {
                Code::CONFIG_TLS
            }
            Problem::UnknownSource(_) | Problem::WitnessSource(_) => Code::CONFIG_SOURCE,
            Problem::TooFewMembers { .. }
            | Problem::TooFewAppliers { .. }
            | Problem::NoDomain(_)
            | Problem::TooFewDomains { .. }
            | Problem::TooFewAppliedDomains { .. } => Code::CONFIG_QUORUM,
            Problem::Disagree { .. } => Code::CONFIG_DISAGREES,
        }
    }
}

/// A key and its problem. The caller that knows the file's name adds it.
pub(super) type Fault = (&'static str, Problem);

/// Names the key of a problem.
pub(super) fn at<T>(key: &'static str, result: Result<T, Problem>) -> Result<T, Fault> {
    result.map_err(|problem| (key, problem))
}
