//! The kind of member that the command line of `plimsoll join` asks for.

use super::Args;
use crate::explain::{Code, Coded};
use crate::setup::postgres_replica::database::Tables;
use crate::setup::postgres_source::standby;
use crate::setup::postgres_source::target::Target;
use crate::setup::url::{AdminUrl, PostgresUrl, ServerUrl};
use crate::terminal::failure::Usage;

pub(super) enum Role {
    Replica(ServerUrl),
    Postgres(PostgresUrl),
    Standby(Target),
    Witness,
}

impl Role {
    pub fn with_postgres_source(args: &Args) -> anyhow::Result<Role> {
        let refused = |text: &str| Err(Coded::new(Code::NOT_FOR_POSTGRES, text).into());
        if args.tables != Tables::default() {
            return refused(
                "--schema-prefix, --include and --exclude are not available with a PostgreSQL source, whose WAL has all tables",
            );
        }
        Ok(match (args.server.as_deref(), &args.data_directory) {
            (Some(url), _) if ServerUrl::parse(url).is_ok() => return refused(standby::NOT_MYSQL),
            (Some(url), _) => {
                let url = AdminUrl::parse(url).map_err(|why| Usage(format!("--server: {why}")))?;
                Role::Standby(Target::Server(url))
            }
            (None, Some(directory)) => {
                let path = std::path::absolute(directory)?;
                Role::Standby(Target::Directory { path, port: args.port.unwrap_or(5432) })
            }
            (None, None) => Role::Witness,
        })
    }

    pub fn of(args: &Args) -> Result<Role, Usage> {
        if args.data_directory.is_some() {
            let text = "--data-directory is for a cluster whose source is PostgreSQL, and this invitation is not";
            return Err(Usage(text.to_owned()));
        }
        let role = match args.server.as_deref() {
            Some(url) if PostgresUrl::is_meant(url) => {
                PostgresUrl::parse(url).and_then(|url| match url.login.host.starts_with('/') {
                    true => {
                        Err("clients are sent to this address, so name a host, not a socket"
                            .to_owned())
                    }
                    false => Ok(Role::Postgres(url)),
                })
            }
            Some(url) => ServerUrl::parse(url).map(Role::Replica),
            None => Ok(Role::Witness),
        };
        let unused = match role.map_err(|why| Usage(format!("--server: {why}")))? {
            Role::Postgres(_) if args.overwrite || args.host.option_file.is_some() => {
                "--overwrite and --option-file are not for PostgreSQL, where no table or setting is changed"
            }
            Role::Replica(_) | Role::Witness if args.tables != Tables::default() => {
                "--schema-prefix, --include and --exclude are only for a PostgreSQL replica"
            }
            role => return Ok(role),
        };
        Err(Usage(unused.to_owned()))
    }
}
