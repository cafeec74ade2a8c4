//! Inspects a server, shows what must change, and changes it.

use std::net::TcpListener;
use std::path::Path;

use anyhow::Context;
use plimsoll_node::config::ServerConfig;

use super::accounts::{NEEDS_PRIVILEGES, agent_connection};
use super::late_address::DropIn;
use super::login::{Admin, TIMEOUT};
use super::option_file::{self, OptionFile};
use super::plan::{Needs, Plan, SourceSettings};
use super::{left_settings, socket_unit};
use crate::cluster::MemberName;
use crate::doctor::{self, FormatChange, Role, Verdict};
use crate::explain::{Code, Coded};
use crate::server::Session;
use crate::setup::host::address::{Address, server_listens};
use crate::setup::host::client_ports::{self, RouterListeners};
use crate::setup::host::files;
use crate::setup::host::systemd;
use crate::setup::{HostArgs, list, server_refused};
use crate::terminal::escape::clean;
use crate::terminal::output::{note, say, say_lines, with_progress};

pub(crate) const CHECKING: &str = "checking the server's settings and each of its tables";

/// The member that a server is prepared for.
pub(crate) struct Member<'a> {
    pub cluster: &'a str,
    pub name: &'a MemberName,
    pub address: &'a Address,
    /// `None` for the source itself.
    pub source: Option<&'a SourceSettings>,
    /// The cluster's agents use TLS to connect to servers.
    pub server_tls: bool,
}

/// A server that can become a member, and the changes that it needs.
pub(crate) struct Preparation {
    plan: Plan,
    name: String,
    pub option_file: OptionFile,
    /// Without the agent's user and password.
    pub connection: ServerConfig,
    pub replica_binlog: bool,
    /// `agent.binlog.listen`.
    pub binlog: Option<String>,
    pub router: Option<RouterListeners>,
    has_socket_unit: bool,
    drop_in: Option<DropIn>,
}

impl Preparation {
    /// Changes nothing.
    pub async fn inspect(
        admin: &mut Admin,
        args: &HostArgs,
        member: &Member<'_>,
    ) -> anyhow::Result<Preparation> {
        let role = if member.source.is_some() { Role::Replica } else { Role::Source };
        let examined = doctor::examine(&mut admin.session, &admin.config, role, None);
        let (facts, findings) = with_progress(CHECKING, examined).await?;
        if let Some(lack) =
            findings.iter().find(|one| one.topic == "privileges" && one.verdict <= Verdict::Wrong)
        {
            let text = format!("{NEEDS_PRIVILEGES}: {}", lack.what);
            return Err(server_refused(clean(&text)).into());
        }
        let own = SourceSettings::of(facts.flavor, &facts.version, &facts.variables);
        if let Some(mismatch) = member.source.and_then(|source| source.mismatch(&own)) {
            return Err(server_refused(clean(&mismatch)).into());
        }
        let spare_port = args.agent_port + 2;
        let seed = format!("server {} {}", member.cluster, member.name);
        let needs = Needs {
            // Derived from the names, so that a repeated run chooses the same.
            server_id: crc32fast::hash(seed.as_bytes()) / 2 + 2,
            source: member.source,
            unbound: Some(member.address.ip).filter(|ip| !server_listens(&facts.variables, *ip)),
            spare_port: TcpListener::bind(("0.0.0.0", spare_port)).is_ok().then_some(spare_port),
        };
        let mut plan = Plan::new(&facts, &findings, &needs);
        let plugin = "SELECT 1 FROM information_schema.PLUGINS \
                      WHERE PLUGIN_NAME='mysql_native_password' AND PLUGIN_STATUS='ACTIVE'";
        if member
            .source
            .is_some_and(|it| crate::server::version::is_mysql_5_7(it.flavor, &it.version))
            && admin.session.value(plugin).await?.is_none()
        {
            plan.enable_native_password(&facts);
        }
        plan.options.extend(left_settings::besides(&facts.variables, &plan.options));
        if !plan.blockers.is_empty() {
            return Err(server_refused(clean(&plan.blockers.join(". "))).into());
        }
        say(format!("Server:  {} {}", facts.flavor, clean(&facts.version)))?;
        let has_readers =
            !facts.readers.is_empty() || member.source.is_some_and(|it| it.replica_binlog);
        let option_file = OptionFile::locate(args.option_file.as_deref(), &facts.variables)?;
        let pid = option_file::server_pid(&facts.variables).ok();
        let unit = pid.and_then(|pid| systemd::unit_of(&pid.to_string()));
        let added = unit.as_ref().zip(plan.added_address.as_ref());
        let (address, source) = (member.address, member.source);
        Ok(Preparation {
            replica_binlog: args.replica_binlog.unwrap_or(has_readers),
            binlog: client_ports::binlog(args, address, source.is_none_or(|it| it.binlog_port))?,
            router: client_ports::router(args, address, source.is_none_or(|it| it.router))?,
            has_socket_unit: unit.as_deref().is_some_and(socket_unit::is_enabled),
            drop_in: added.map(|(unit, added)| DropIn::new(unit, &option_file.path, added)),
            plan,
            name: member.name.as_str().to_owned(),
            option_file,
            connection: agent_connection(
                &admin.config,
                (facts.flavor, &facts.variables),
                member.address,
                member.server_tls,
            ),
        })
    }

    /// Prints the changes. `user` is the agent's account. Fails with PLM142 if only the restart is missing.
    pub fn show(&self, user: &str) -> anyhow::Result<()> {
        let Preparation { plan, option_file, .. } = self;
        let missing = option_file.missing(&plan.options)?;
        let is_written = missing.is_empty() && option_file.include_in.is_none();
        if is_written && plan.statements.is_empty() {
            self.check_restart(". If you have restarted it, it does not read that file, or a later option overrides it")?;
        }
        list("Warnings", &plan.warnings)?;
        if let Some(router) = &self.router {
            say_lines(format!(
                "\nA router will take applications at {}, with their accounts on the server. --router-port 0 turns that off.",
                router.address()
            ))?;
        }
        if let Some(listen) = &self.binlog {
            say_lines(format!(
                "\nThe agent will serve the binlog to native replicas and CDC tools at {listen}. --binlog-port 0 turns that off."
            ))?;
        }
        if self.replica_binlog {
            say_lines(
                "\nAs a replica, this server will write what it applies to its binlog (replica_binlog = true), for \
                 native replicas and CDC tools.\n  That makes it apply several times more slowly, and uses disk \
                 space. If you will have no such readers, pass --replica-binlog false.",
            )?;
        }
        list("Findings", &plan.reasons)?;
        list("Statements to run", &plan.statements)?;
        let path = option_file.path.display();
        list(&format!("Lines to write to {path}"), &missing)?;
        if let Some(main) = &option_file.include_in {
            list(&format!("Line to append to {}", main.display()), &[format!("!include {path}")])?;
        }
        say_lines(
            "\nThe agent will keep in the database plimsoll whether the server starts read-only. If the \
             server is MariaDB, it gets an init_file that reads it.",
        )?;
        if let Some(drop_in) = &self.drop_in {
            list(
                "File to write, so that the server starts also while this host lacks the new address",
                &[drop_in.path.to_string_lossy()],
            )?;
        }
        if self.has_socket_unit {
            list(
                "Command to run, so that Plimsoll's connections do not start a stopped server",
                &[socket_unit::COMMAND],
            )?;
        }
        let accounts = [
            format!("{user}, from this host, with all privileges"),
            format!("{user}, from any host, with no privileges"),
        ];
        let when =
            if plan.restart.is_empty() { "" } else { " after you have restarted the server" };
        Ok(list(&format!("Accounts to create{when}"), &accounts)?)
    }

    /// Fails with PLM142 if a restart is needed. `config` is the member's configuration file.
    pub async fn apply(&self, admin: &mut Admin, config: &Path) -> anyhow::Result<()> {
        if self.has_socket_unit {
            socket_unit::disable(config)?;
        }
        self.drop_in.iter().try_for_each(DropIn::write)?;
        // First: once a statement has run, a repeated run no longer sees that its line is needed.
        self.option_file.write(&self.plan.options)?;
        for statement in &self.plan.statements {
            let done = doctor::run(&mut admin.session, &[statement]).await;
            done.context(server_refused("cannot change a setting"))?;
            // A restart ends the old connections anyway.
            if statement.ends_with(" binlog_format=ROW")
                && !statement.contains("PERSIST_ONLY")
                && self.plan.restart.is_empty()
            {
                note(
                    "warning: reconnect your clients: open connections keep the old binlog_format",
                );
                Box::pin(self.record_format_change(admin, config)).await?;
            }
        }
        Ok(self.check_restart("")?)
    }

    fn check_restart(&self, hint: &str) -> Result<(), Coded> {
        if self.plan.restart.is_empty() {
            return Ok(());
        }
        let text = format!(
            "restart the server, then run this command again: {} can change only at startup. The \
             new settings are in {}{hint}",
            self.plan.restart.join(" and "),
            self.option_file.path.display()
        );
        Err(Coded::new(Code::SETUP_RESTART, text))
    }

    /// In the file of `plimsoll doctor --fix`, so that doctor lists the connections from before the change.
    async fn record_format_change(&self, admin: &Admin, config: &Path) -> anyhow::Result<()> {
        let mut session = Session::open(&admin.config, TIMEOUT).await?;
        let change = FormatChange::before(&mut session).await?;
        session.close().await;
        let file = config.with_file_name(format!("plimsoll-{}.json", self.name));
        files::replace(&file, &serde_json::to_string(&change)?, 0o644, None)
    }
}
