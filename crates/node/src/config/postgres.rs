//! `[agent.postgres]`: the PostgreSQL database that a member applies the log to.

use std::collections::BTreeMap;
use std::path::PathBuf;

use schemars::JsonSchema;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};

use super::connection::{RawTlsMode, client_certificate, host, non_empty, port, tls_mode, user};
use super::error::{Fault, at};
use super::files::Files;
use super::units::{OrOff, SizeText};
use super::{Secret, ServerConfig};

/// Bytes per second.
const COPY_RATE: (SizeText, SizeText) = (SizeText(1 << 10), SizeText(1 << 40));

/// A PostgreSQL replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PostgresConfig {
    /// How to reach the server.
    pub connection: ServerConfig,
    /// The database that gets a schema for each database of the source.
    pub database: String,
    /// Precedes the name of each of those schemas, and of the schema `plimsoll`.
    pub schema_prefix: String,
    /// Patterns for `database.table`, in which `*` matches any text. Empty: all tables.
    pub include: Vec<String>,
    /// Patterns of tables to leave out, even if they are included.
    pub exclude: Vec<String>,
    /// Types that replace the default ones, by patterns for `database.table.column`.
    pub types: BTreeMap<String, TypeOverride>,
    /// The same by the source's type, such as `tinyint(1)`, for the columns that `types` does not name.
    pub source_types: BTreeMap<String, TypeOverride>,
    /// What happens to a value that PostgreSQL cannot hold.
    pub unfit_values: UnfitValues,
    /// Bytes of rows per second that a copy reads from the source.
    pub max_copy_rate: Option<u64>,
    /// Only `plimsoll mirror` sets it.
    pub masked: MaskedColumns,
    /// Only `plimsoll mirror --from` sets it.
    pub takeover: Option<Takeover>,
}

/// The columns whose values must not reach a reader. Each list has `database.table.column`, with commas between.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MaskedColumns {
    /// They are left out.
    pub excluded: Option<String>,
    /// They are hashed.
    pub hashed: Option<String>,
    /// The key of that hash.
    pub key: Option<Secret>,
}

/// The copy of a mirror whose state directory is lost. A new log begins where that copy ends.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Takeover {
    /// The id of the lost cluster.
    pub cluster: Vec<u8>,
    /// The last transaction that the copy has.
    pub last: LastTransaction,
}

/// What tells one transaction of a server's binlog from those of any other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastTransaction {
    /// Where it ends.
    pub end: wal::BinlogPosition,
    commit_micros: i64,
    end_crc: u32,
    gtid: Option<String>,
}

impl From<&wal::Transaction> for LastTransaction {
    fn from(one: &wal::Transaction) -> LastTransaction {
        LastTransaction {
            end: one.end.clone(),
            commit_micros: one.commit_micros,
            end_crc: one.end_crc,
            gtid: one.gtid.as_ref().map(ToString::to_string),
        }
    }
}

/// A PostgreSQL database that the agent applies the log to, in place of `[agent.server]`. The member is never promoted.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawPostgres {
    /// Host name or IP address. `/v1/replica` gives it to clients too. Default: "127.0.0.1".
    #[serde(default = "host")]
    host: String,
    /// TCP port. Default: 5432.
    #[serde(default = "default_port")]
    port: u16,
    /// The database, in UTF8. Each database of the source becomes a schema in it.
    database: String,
    /// Lets several clusters share the database. With "eu_", the source's database `shop` becomes the schema `eu_shop`, and
    /// the agent's own schema is `eu_plimsoll`. A change makes a new copy, and leaves the old one. Default: none.
    #[serde(default, deserialize_with = "schema_prefix")]
    schema_prefix: String,
    /// The agent's role, which needs CREATE on the database. Default: "plimsoll".
    #[serde(default = "user")]
    user: String,
    /// File with the role's password. Set this or `password_env`.
    password_file: Option<PathBuf>,
    /// Environment variable with the role's password.
    password_env: Option<String>,
    /// "preferred" uses TLS if the server offers it, and "auto" only if that server is also on another host. "required"
    /// insists on TLS. "verify-ca" also checks the certificate chain, and "verify-full" the host name too. Default: "auto".
    #[serde(default)]
    tls: RawTlsMode,
    /// PEM file of the CA, for "verify-ca" and "verify-full". Without it, "verify-full" uses the system's CAs.
    tls_ca: Option<PathBuf>,
    /// PEM file of a client certificate, for a server that asks for one. Default: none.
    tls_cert: Option<PathBuf>,
    /// PEM file of its private key. Default: `tls_cert`.
    tls_key: Option<PathBuf>,
    /// Refuses a login without SCRAM channel binding, as libpq's `channel_binding=require` does. Default: false.
    #[serde(default)]
    require_channel_binding: bool,
    /// Startup options, as libpq's `options`. The agent's own session settings override them. Default: none.
    options: Option<String>,
    /// The tables to replicate, as `database.table`, where `*` matches any text. Default: all.
    #[serde(default, deserialize_with = "tables")]
    include: Vec<String>,
    /// The tables to leave out, in the same form. The copy of a table that was replicated before is dropped
    /// if this list has its full name. Otherwise the replica stops.
    #[serde(default, deserialize_with = "tables")]
    exclude: Vec<String>,
    /// A table of other types for columns, such as `"shop.orders.note" = "bytea"`. `*` matches any text, and the
    /// longest pattern decides. A table whose types change is copied again.
    #[serde(default, deserialize_with = "columns")]
    types: BTreeMap<String, TypeOverride>,
    /// A table of other types by the source's type, such as `"tinyint(1)" = "boolean"` or `"char(32)" = "uuid"`, for
    /// the columns that `types` does not name. A type with its length wins over one without.
    #[serde(default, deserialize_with = "source_types")]
    source_types: BTreeMap<String, TypeOverride>,
    /// What happens to a NUL character in text and to a date that does not exist. "stop" stops that table. "replace"
    /// stores U+FFFD or `-infinity`, and records that in `plimsoll.replacements`. Default: "stop".
    #[serde(default)]
    unfit_values: UnfitValues,
    /// Bytes of rows per second that a copy reads from the source, at least 1KiB. Default: "never".
    #[serde(default)]
    max_copy_rate: OrOff<SizeText>,
}

impl PostgresConfig {
    /// Checks a key of `source_types`, and returns it in lower case.
    pub fn source_type(written: &str) -> Result<String, String> {
        let name = written.to_ascii_lowercase();
        let sized = name.strip_suffix(')').and_then(|name| name.split_once('('));
        let base = sized
            .filter(|(_, length)| length.parse::<u16>().is_ok())
            .map_or(&*name, |(base, _)| base);
        if SIZED_TYPES.contains(&base) || OTHER_TYPES.contains(&&*name) {
            return Ok(name);
        }
        let (sized, other) = (SIZED_TYPES.join(", "), OTHER_TYPES.join(", "));
        Err(format!(
            "{written:?} is not a source type; write one of {other}, or with or without a length, {sized}"
        ))
    }

    /// Checks a `schema_prefix`, which SQL then needs no quotes for.
    pub fn prefix(text: &str) -> Result<String, String> {
        let is_plain =
            |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
        let begins_well =
            text.starts_with(|first: char| first.is_ascii_lowercase()) && !text.starts_with("pg_");
        match text.is_empty() || begins_well && text.len() <= 24 && text.bytes().all(is_plain) {
            true => Ok(text.to_owned()),
            false => Err(format!(
                "{text:?} is not usable; write up to 24 lower-case letters, digits and underscores, such as \"eu_\", \
                 beginning with a letter and not with pg_"
            )),
        }
    }
}

fn default_port() -> u16 {
    5432
}

fn check<'a, E: Error>(
    mut patterns: impl Iterator<Item = &'a String>,
    form: &str,
) -> Result<(), E> {
    let parts = |text: &str| text.split('.').filter(|part| !part.is_empty()).count();
    match patterns.find(|pattern| parts(pattern) < parts(form)) {
        Some(wrong) => Err(E::custom(format!(
            "{wrong:?} is incomplete; write \"{form}\", where * matches any text"
        ))),
        None => Ok(()),
    }
}

fn schema_prefix<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    PostgresConfig::prefix(&String::deserialize(from)?).map_err(D::Error::custom)
}

fn tables<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    let patterns = Vec::deserialize(from)?;
    check(patterns.iter(), "DATABASE.TABLE").map(|()| patterns)
}

fn columns<'de, D: Deserializer<'de>>(from: D) -> Result<BTreeMap<String, TypeOverride>, D::Error> {
    let types = BTreeMap::deserialize(from)?;
    check(types.keys(), "DATABASE.TABLE.COLUMN").map(|()| types)
}

/// The types that can have a length, and the others.
const SIZED_TYPES: [&str; 5] = ["char", "varchar", "binary", "varbinary", "bit"];
#[rustfmt::skip]
const OTHER_TYPES: [&str; 25] = [
    "tinyint(1)", "tinyint", "smallint", "mediumint", "int", "bigint", "tinyint unsigned", "smallint unsigned",
    "mediumint unsigned", "int unsigned", "bigint unsigned", "decimal", "year", "date", "time", "datetime", "timestamp",
    "text", "blob", "enum", "set", "json", "uuid", "inet4", "inet6",
];

fn source_types<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<BTreeMap<String, TypeOverride>, D::Error> {
    let written = BTreeMap::<String, TypeOverride>::deserialize(from)?;
    let entry = |(name, wanted): (String, TypeOverride)| match PostgresConfig::source_type(&name) {
        Ok(_) if wanted == TypeOverride::Bytea => Err(D::Error::custom(
            "\"bytea\" cannot be chosen by type; name the columns under [agent.postgres.types]",
        )),
        name => Ok((name.map_err(D::Error::custom)?, wanted)),
    };
    written.into_iter().map(entry).collect()
}

pub(super) fn validate(raw: RawPostgres, files: &Files) -> Result<PostgresConfig, Fault> {
    at("agent.postgres.port", port(raw.port))?;
    let password =
        files.secret(raw.password_file, raw.password_env, ("password_file", "password_env"));
    let connection = ServerConfig {
        host: at("agent.postgres.host", non_empty(raw.host, "write the server's name or address"))?,
        port: raw.port,
        user: at("agent.postgres.user", non_empty(raw.user, "write the agent's role"))?,
        password: at("agent.postgres.password_file", password)?,
        tls: at("agent.postgres.tls_ca", tls_mode(raw.tls, raw.tls_ca, files))?,
        client_certificate: at(
            "agent.postgres.tls_cert",
            client_certificate(raw.tls_cert, raw.tls_key, files),
        )?,
        requires_channel_binding: raw.require_channel_binding,
        startup_options: raw.options,
        ..Default::default()
    };
    Ok(PostgresConfig {
        connection,
        database: at(
            "agent.postgres.database",
            non_empty(raw.database, "write the database's name"),
        )?,
        schema_prefix: raw.schema_prefix,
        include: raw.include,
        exclude: raw.exclude,
        types: raw.types,
        source_types: raw.source_types,
        unfit_values: raw.unfit_values,
        max_copy_rate: at("agent.postgres.max_copy_rate", raw.max_copy_rate.within(COPY_RATE))?
            .map(|rate| rate.0),
        masked: MaskedColumns::default(),
        takeover: None,
    })
}

/// A PostgreSQL type that can replace a column's default type.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs)]
pub enum TypeOverride {
    Text,
    Bytea,
    Boolean,
    Smallint,
    Integer,
    Bigint,
    Numeric,
    Uuid,
    Jsonb,
    Time,
    Timestamp,
    Timestamptz,
    Inet,
}

/// What happens to a value that PostgreSQL cannot hold.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs)]
pub enum UnfitValues {
    #[default]
    Stop,
    Replace,
}
