//! The part of `plimsoll join` that concerns a PostgreSQL database. It only reads there: the agent creates all it needs.

use plimsoll_mysql_backend::feed::snapshot::export::REQUIRED;
use plimsoll_mysql_to_postgres::connect::Session;
use plimsoll_mysql_to_postgres::detach::Report;
use plimsoll_mysql_to_postgres::layout::Selection;
use plimsoll_mysql_to_postgres::store::{self, Catalog, Owner, Settings};
use plimsoll_node::config::{
    LastTransaction, MaskedColumns, PostgresConfig, ServerConfig, TlsMode,
};
use serde::{Deserialize, Serialize};

use crate::cluster::MemberName;
use crate::server::{Flavor, Variables};
use crate::setup::host::address::{Address, local_ip};
use crate::setup::host::config_text;
use crate::setup::host::file_names::PASSWORD;
use crate::setup::host::files::Layout;
use crate::setup::host::server_certificates::ServerCertificates;
use crate::setup::password::{GivenPassword, PROMPTS, ask_password};
use crate::setup::url::PostgresUrl;
use crate::setup::{server_refused, table_filter};
use crate::terminal::escape::clean;
use crate::terminal::output::{note, say, say_lines};

/// The SQLSTATE of a wrong password.
const INVALID_PASSWORD: &str = "28P01";

/// Which tables a PostgreSQL replica gets.
#[derive(Debug, Default, PartialEq, Eq, clap::Args)]
pub(crate) struct Tables {
    /// For PostgreSQL: replicate only these tables: `db.table`, separated by commas. `*` stands for any characters.
    /// Can be repeated. Default: all.
    #[arg(long, value_name = "DATABASE.TABLE", value_delimiter = ',', value_parser = table_filter)]
    pub include: Vec<String>,
    /// For PostgreSQL: leave these tables out, in the same form. An existing copy is dropped if this has its full name.
    #[arg(long, value_name = "DATABASE.TABLE", value_delimiter = ',', value_parser = table_filter)]
    pub exclude: Vec<String>,
    /// For PostgreSQL: begin each schema's name with this, such as eu_, so that several clusters can share the database.
    #[arg(long, value_name = "TEXT", value_parser = PostgresConfig::prefix)]
    pub schema_prefix: Option<String>,
}

/// The information that the coordinator sends a joining PostgreSQL replica.
#[derive(Serialize, Deserialize)]
pub(crate) struct ClusterFacts {
    /// In hexadecimal.
    pub id: String,
    /// The source's member.
    pub source: String,
    /// The statements that the source needs first. Empty also if the coordinator has no login there.
    pub missing_settings: Vec<String>,
}

/// The statements that make a server log the data that a PostgreSQL replica needs.
pub(crate) fn missing_settings(
    flavor: Flavor,
    variables: &Variables,
    external: bool,
) -> Vec<String> {
    let scope = if flavor == Flavor::Mysql && !external { "PERSIST" } else { "GLOBAL" };
    let missing = REQUIRED.iter().filter(|(name, value)| variables.get(name) != Some(*value));
    missing.map(|(name, value)| format!("SET {scope} {name}={value}")).collect()
}

/// A database that the agent's role can log in to and create schemas in.
pub(crate) struct Database {
    pub config: PostgresConfig,
    version: String,
    /// The member that has applied to it before.
    pub owner: Option<Owner>,
    is_superuser: bool,
    listen_addresses: String,
    certificates: ServerCertificates,
}

/// What earlier runs of a mirror have left in a database.
#[derive(Default)]
pub(crate) struct ExistingCopy {
    pub has_tables: bool,
    pub settings: Option<Settings>,
    pub last_transaction: Option<LastTransaction>,
}

impl Database {
    pub async fn inspect(
        url: &PostgresUrl,
        tables: &Tables,
        password: &GivenPassword<'_>,
    ) -> anyhow::Result<Database> {
        let (config, session, certificates) = Database::connect(url, tables, password).await?;
        Database::examine(config, &session, certificates).await
    }

    /// As [`Database::inspect`], but a database that is detached gives the report of that.
    pub async fn inspect_or_report(
        url: &PostgresUrl,
        tables: &Tables,
        password: &GivenPassword<'_>,
    ) -> anyhow::Result<Result<Database, Report>> {
        let (config, session, certificates) = Database::connect(url, tables, password).await?;
        match Report::stored(&session).await.map_err(|error| refused(&error))? {
            Some(report) => Ok(Err(report)),
            None => Database::examine(config, &session, certificates).await.map(Ok),
        }
    }

    async fn connect(
        url: &PostgresUrl,
        tables: &Tables,
        password: &GivenPassword<'_>,
    ) -> anyhow::Result<(PostgresConfig, Session, ServerCertificates)> {
        let certificates = ServerCertificates::read(&url.login)?;
        let mut config = PostgresConfig {
            connection: (*url.login).clone(),
            database: url.database.clone(),
            schema_prefix: tables.schema_prefix.clone().unwrap_or_default(),
            include: tables.include.clone(),
            exclude: tables.exclude.clone(),
            types: std::collections::BTreeMap::new(),
            source_types: std::collections::BTreeMap::new(),
            unfit_values: plimsoll_node::config::UnfitValues::Stop,
            max_copy_rate: None,
            masked: MaskedColumns::default(),
            takeover: None,
        };
        let session = log_in(&mut config, url, password).await?;
        Ok((config, session, certificates))
    }

    async fn examine(
        config: PostgresConfig,
        session: &Session,
        certificates: ServerCertificates,
    ) -> anyhow::Result<Database> {
        let facts = "SELECT has_database_privilege(current_database(), 'CREATE'), \
            format('GRANT CREATE ON DATABASE %I TO %I', current_database(), current_user), \
            current_setting('is_superuser')::bool, current_setting('listen_addresses')";
        let row = session.query_one(facts, &[]).await.map_err(|error| refused(&error.into()))?;
        if !row.try_get::<_, bool>(0)? {
            let grant: &str = row.try_get(1)?;
            let text =
                format!("the role cannot create schemas: as the database's owner, run `{grant}`");
            return Err(server_refused(clean(&text)).into());
        }
        let owner = store::owner(session).await;
        let owner =
            owner.map_err(|error| refused(&error.during("read the database's schema plimsoll")))?;
        let (is_superuser, listen_addresses) = (row.try_get(2)?, row.try_get(3)?);
        Ok(Database {
            config,
            version: session.version.clone(),
            owner,
            is_superuser,
            listen_addresses,
            certificates,
        })
    }

    /// Also refuses filters that would leave a copied table behind.
    pub(crate) async fn existing_copy(&self) -> anyhow::Result<ExistingCopy> {
        if self.owner.is_none() {
            return Ok(ExistingCopy::default());
        }
        let read = async {
            let session = Box::pin(Session::connect(&self.config)).await?;
            let catalog = Catalog::read(&session).await?;
            store::deselected::refuse(&session, &catalog, &Selection::new(&self.config)).await?;
            Ok::<_, plimsoll_mysql_to_postgres::Error>(ExistingCopy {
                has_tables: !catalog.schema.tables.is_empty(),
                settings: catalog.settings,
                last_transaction: store::takeover::last_transaction(&session).await?,
            })
        };
        read.await.map_err(|error| refused(&error))
    }

    /// Refuses anything that would stop the agent, and describes the agent's next steps.
    pub(crate) fn check(
        &self,
        cluster: &ClusterFacts,
        name: &MemberName,
        address: &Address,
    ) -> anyhow::Result<()> {
        let PostgresConfig { connection, database, .. } = &self.config;
        if let Some(Owner { member, cluster: id }) = &self.owner {
            let is_ours = hex::encode(id) == cluster.id;
            if !is_ours || member != name.as_str() {
                let which = if is_ours { "this" } else { "another" };
                let text = format!(
                    "database {database} is the replica of member {member} of {which} cluster: name another database, or pass --schema-prefix"
                );
                return Err(server_refused(clean(&text)).into());
            }
        }
        if !cluster.missing_settings.is_empty() {
            let text = format!(
                "a PostgreSQL replica needs full rows in the binlog. On {} and on each server \
                 that can become the source, run `{}`, put the same into the option file, and reconnect the \
                 clients. Then run this command again",
                cluster.source,
                cluster.missing_settings.join("; ")
            );
            return Err(server_refused(clean(&text)).into());
        }
        say(clean(&format!("Server:  PostgreSQL {}, database {database}", self.version)))?;
        say_lines(
            "\nEach database of the source becomes a schema there. Existing tables are not changed.\n\
             The member stores the log and votes, as a witness does. It is never promoted.",
        )?;
        if self.is_superuser {
            note(
                "warning: the agent keeps this superuser's password; a role with CREATE on the database is enough",
            );
        }
        let is_loopback = |host: &str| local_ip(host.trim()).is_some_and(|ip| ip.is_loopback());
        if is_loopback(&connection.host)
            && !address.ip.is_loopback()
            && self.listen_addresses.split(',').all(is_loopback)
        {
            note(format!(
                "warning: /v1/replica sends clients to {}, where PostgreSQL does not listen; add that address to \
                 listen_addresses",
                address.host
            ));
        }
        Ok(())
    }

    /// Writes the password and the CA beside the configuration. Returns `[agent.postgres]`.
    pub(crate) fn finish(&self, layout: &Layout) -> anyhow::Result<String> {
        layout.write_secret(PASSWORD, self.config.connection.password.reveal())?;
        self.write_ca(layout)?;
        Ok(config_text::postgres(&self.config, &config_text::password_file()))
    }

    pub(crate) fn write_ca(&self, layout: &Layout) -> anyhow::Result<()> {
        self.certificates.write(layout)
    }
}

/// Whether `config` is what `join` writes for these arguments.
pub(crate) fn is_configured_as(
    config: &PostgresConfig,
    url: &PostgresUrl,
    tables: &Tables,
) -> bool {
    let ServerConfig { host, port, user, tls, .. } = &config.connection;
    let named = &url.login;
    (host, *port, user, &config.database) == (&named.host, named.port, &named.user, &url.database)
        && (std::mem::discriminant(tls) == std::mem::discriminant(&named.tls)
            || (tls, &named.tls) == (&TlsMode::Auto, &TlsMode::Preferred))
        && (&config.include, &config.exclude) == (&tables.include, &tables.exclude)
        && config.schema_prefix == tables.schema_prefix.as_deref().unwrap_or_default()
}

/// Leaves the accepted password in `config`.
async fn log_in(
    config: &mut PostgresConfig,
    url: &PostgresUrl,
    given: &GivenPassword<'_>,
) -> anyhow::Result<Session> {
    let (password, prompts) = given.read(url.passwords())?;
    config.connection.password = password;
    let mut asked = 0;
    loop {
        let error = match Box::pin(Session::connect(config)).await {
            Ok(session) => return Ok(session),
            Err(error) => error,
        };
        if !matches!(&error, plimsoll_mysql_to_postgres::Error::Server { state, .. } if state == INVALID_PASSWORD)
        {
            return Err(refused(&error));
        }
        if !prompts || asked == PROMPTS {
            return Err(server_refused(clean(&format!("{error}. {}", given.hint(prompts)))).into());
        }
        if asked > 0 {
            note(clean(&error.to_string()));
        }
        config.connection.password = ask_password(&config.connection.user)?;
        asked += 1;
    }
}

fn refused(error: &plimsoll_mysql_to_postgres::Error) -> anyhow::Error {
    server_refused(clean(&error.to_string())).into()
}
