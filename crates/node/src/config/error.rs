//! What can be wrong with a configuration, in words an operator can act on.

use std::io;
use std::path::PathBuf;

use crate::cluster::ErrorClass;
use crate::explain::Code;

/// A configuration that cannot be used. Every text names the file, the key, the fault, the way out.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file is not there, or not readable.
    #[error(
        "{}: cannot be read; pass --config a text file that this user can read",
        file.display()
    )]
    Read {
        /// The configuration file.
        file: PathBuf,
        /// What the system said.
        #[source]
        source: io::Error,
    },
    /// No TOML, an unknown key, or a value of the wrong kind. Never shows the line itself.
    #[error(
        "{}:{line}: {message}; `plimsoll config example` shows every key",
        file.display(), message = message.trim_end()
    )]
    Syntax {
        /// The configuration file.
        file: PathBuf,
        /// From 1.
        line: usize,
        /// The parser's words.
        message: String,
    },
    /// A value that cannot be.
    #[error("{}: {key}: {problem}", file.display())]
    Key {
        /// The configuration file.
        file: PathBuf,
        /// Dotted path of the key: `agent.server.port`.
        key: &'static str,
        /// Fault and way out.
        problem: Problem,
    },
    /// The file is good, but for another role.
    #[error(
        "{}: has no [{table}] table; add one (see `plimsoll config example`) or use another file", file.display()
    )]
    NoTable {
        /// The configuration file.
        file: PathBuf,
        /// The role's table.
        table: &'static str,
    },
}

impl Error {
    /// A configuration does not repair itself.
    pub fn class(&self) -> ErrorClass {
        ErrorClass::Fatal
    }

    /// Its page.
    pub fn code(&self) -> Code {
        match self {
            Error::Read { .. } => Code::CONFIG_UNREADABLE,
            Error::Syntax { .. } => Code::CONFIG_SYNTAX,
            Error::Key { problem, .. } => problem.code(),
            Error::NoTable { .. } => Code::CONFIG_NO_TABLE,
        }
    }
}

/// What is wrong with one key, and the way out.
#[derive(Debug, thiserror::Error)]
pub enum Problem {
    /// Not of the form `host:port`.
    #[error("{0:?} is not a valid address; write host:port with a port from 1 to 65535")]
    Address(String),
    /// Every address of the machine, and so none.
    #[error(
        "{0:?} is a wildcard address; with several coordinators, write the address at which others \
         reach this coordinator"
    )]
    Nowhere(String),
    /// Not the URL of an etcd node.
    #[error("{0:?} is not a valid etcd URL; write http://HOST:PORT or https://HOST:PORT")]
    Endpoint(String),
    /// The same address for two things.
    #[error("{address:?} is also {other}; give each its own port")]
    SameAddress {
        /// The address.
        address: String,
        /// The other key.
        other: String,
    },
    /// Cannot name a cluster.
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
    /// The secret's file.
    #[error("{} cannot be read ({error}); it must be a text file that this user, and no other, can \
         read", path.display())]
    SecretFile {
        /// The file.
        path: PathBuf,
        /// What the system said.
        error: io::Error,
    },
    /// The secret's variable.
    #[error(
        "environment variable {0} is not set, or is not valid UTF-8; set it, or use a file instead"
    )]
    SecretEnv(String),
    /// Guessable.
    #[error(
        "the secret has {bytes} bytes; it needs at least {least} \
         (`head -c 32 /dev/urandom | base64` makes one)"
    )]
    SecretShort {
        /// Length found.
        bytes: usize,
        /// Length asked for.
        least: usize,
    },
    /// Too large to be a secret: probably the wrong file.
    #[error("the secret has more than {0} bytes; check that this is the right file")]
    SecretLong(usize),
    /// More lines than a change of secrets takes.
    #[error("has {lines} lines, one secret each; at most {most} are accepted at a time")]
    SecretCount {
        /// Found.
        lines: usize,
        /// Allowed.
        most: usize,
    },
    /// Would not survive an HTTP header.
    #[error(
        "a token must be printable ASCII without spaces (`head -c 32 /dev/urandom | base64` makes \
         one)"
    )]
    TokenLetters,
    /// Whoever reaches the port could use it.
    #[error(
        "no credential is configured; set token_file (or token_env), or client_ca in tls. On \
         loopback addresses, open = true disables authentication"
    )]
    NoCredential,
    /// `open` contradicts a credential.
    #[error("is true, but a token or client_ca is set; remove one of them")]
    OpenWithCredential,
    /// Open to others than this machine.
    #[error(
        "{0:?} is not a loopback address, so [http] open = true is not allowed; set token_file \
         instead"
    )]
    OpenAddress(String),
    /// Not the URL of a storage.
    #[error(
        "is not an archive URL; write s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, \
         az://CONTAINER/PREFIX or file:///DIRECTORY, without credentials"
    )]
    Archive,
    /// What opens the archive's door.
    #[error("{0}; the file takes one NAME=VALUE per line, such as AWS_ACCESS_KEY_ID=...")]
    Credentials(String),
    /// Nothing listed.
    #[error("is empty; {0}")]
    Empty(&'static str),
    /// Listed twice.
    #[error("{0:?} is listed twice; remove the duplicate")]
    Twice(String),
    /// N = 2M - 1.
    #[error("is {timestamps}; it must be odd, at most 9, and no more than the {members} members")]
    TimestampCount {
        /// As configured.
        timestamps: usize,
        /// Members listed.
        members: usize,
    },
    /// Not a place in a binlog.
    #[error(
        "{0:?} is not a start position; write \"current\", \"earliest\", FILE:POS \
         (\"bin.000042:4\") or a GTID set (\"uuid:1-30\", \"0-1-100\")"
    )]
    Start(String),
    /// A number or amount outside what works.
    #[error("is {value}; it must be between {least} and {most}")]
    Range {
        /// As written.
        value: String,
        /// Lower bound, included.
        least: String,
        /// Upper bound, included.
        most: String,
    },
    /// `verify-ca` needs an authority.
    #[error("is missing; tls = \"{0}\" needs the PEM file of the trusted CA")]
    MissingCa(&'static str),
    /// An authority without TLS would be silently unused.
    #[error("is set, but would not be used; choose tls = \"verify-ca\" or \"verify-full\"")]
    UnusedCa,
    /// A key is of no use alone.
    #[error("is missing; tls_key needs the PEM file of its certificate")]
    MissingCertificate,
    /// The source is nobody.
    #[error("{0:?} is not in coordinator.members; add it there or name one that is")]
    UnknownSource(String),
    /// A witness has no server to be the source of.
    #[error("{0:?} is a witness and has no server; name a member with a server")]
    WitnessSource(String),
    /// k > n.
    #[error(
        "tolerating the loss of {tolerate} needs {} members that flush before COMMIT returns, but \
         there are {members}; add members or lower it", tolerate + 1
    )]
    TooFewMembers {
        /// As configured.
        tolerate: usize,
        /// Members listed.
        members: usize,
    },
    /// k > members that can apply.
    #[error(
        "\"applied\" with tolerate = {tolerate} needs {} members with a server (the source is one \
         of them), but there are {servers}; add replicas, lower tolerate, or use \"flushed\"",
        tolerate + 1
    )]
    TooFewAppliers {
        /// As configured.
        tolerate: usize,
        /// Members that are not witnesses.
        servers: usize,
    },
    /// It could stand anywhere.
    #[error("requires failure domains, but {0:?} has none; set domain = \"...\" for every member")]
    NoDomain(String),
    /// d > domains.
    #[error(
        "is {least}, but the members are in {there} failure domains; add members in other domains \
         or lower it"
    )]
    TooFewDomains {
        /// As configured.
        least: usize,
        /// Of the members listed.
        there: usize,
    },
    /// d > domains with somebody who can apply.
    #[error(
        "\"applied\" with domains = {least} needs servers in that many failure domains, but they \
         are in {there}; add replicas in other domains, lower domains, or use \"flushed\""
    )]
    TooFewAppliedDomains {
        /// As configured.
        least: usize,
        /// Of the members that are not witnesses.
        there: usize,
    },
    /// Two tables of one file disagree.
    #[error("{name:?} {what}; make [agent] and coordinator.members agree")]
    Disagree {
        /// The member.
        name: String,
        /// How.
        what: &'static str,
    },
}

impl Problem {
    /// Its page.
    pub fn code(&self) -> Code {
        match self {
            Problem::Address(_)
            | Problem::Nowhere(_)
            | Problem::Endpoint(_)
            | Problem::SameAddress { .. } => Code::CONFIG_ADDRESS,
            Problem::SecretChoice { .. }
            | Problem::SecretFile { .. }
            | Problem::SecretEnv(_)
            | Problem::SecretShort { .. }
            | Problem::SecretLong(_)
            | Problem::SecretCount { .. }
            | Problem::TokenLetters => Code::CONFIG_SECRET,
            Problem::ClusterName(_)
            | Problem::Empty(_)
            | Problem::Twice(_)
            | Problem::Start(_)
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
