//! Keeps a client's command from bypassing or breaking replication.

use plimsoll_mysql::protocol::server::command::{
    Command, QUERY, REFRESH, STMT_EXECUTE, STMT_PREPARE,
};

use crate::level::ReadOptions;
use crate::mysql::error::Error;
use crate::mysql::prepared::statements::id_of;
use crate::mysql::session::{Session, Stopped};
use crate::statement::replication::procedures::CallTree;
use crate::statement::replication::rules::RESETS_BINLOG;
use crate::statement::replication::{Edits, Findings, Refusal, check};
use crate::unreplicated;

/// The flag of `COM_REFRESH` that resets the binary log.
const REFRESH_MASTER: u8 = 0x80;
/// This many bytes of a user variable are checked.
const DYNAMIC_SQL_MAX: usize = 1 << 16;

impl Session {
    /// Before every command, which it may edit.
    pub async fn guard_replication(&mut self, command: &mut Command) -> Result<(), Stopped> {
        self.client.guard.unchecked = false;
        let findings = self.check_text(command).map_err(Error::unreplicated)?;
        self.client.guard.changes_server = findings.changes_server;
        let only_prepares = command.payload().first() == Some(&STMT_PREPARE);
        if only_prepares || findings.calls.is_empty() && findings.variables.is_empty() {
            return Ok(());
        }
        Box::pin(self.check_indirect(findings)).await
    }

    /// Before a write. Ends the session if stored code has left `sql_log_bin` off.
    pub async fn check_log_bin(&mut self) -> Result<(), Error> {
        let Ok(Ok(rows)) = self.select(unreplicated::LOG_BIN_QUERY).await else {
            return Ok(());
        };
        self.client.guard.unreported = false;
        if rows.number() != Some(0) {
            return Ok(());
        }
        self.client.guard.bypassed = true;
        Err(Error::unreplicated(
            "an earlier statement has switched sql_log_bin off; run `plimsoll verify`, and connect again",
        ))
    }

    fn check_text(&mut self, command: &mut Command) -> Result<Findings, Refusal> {
        let sql = match command.payload() {
            [QUERY, rest @ ..] => self.attributes(rest).map_or(&[][..], |(_, sql)| sql),
            [STMT_PREPARE, sql @ ..] => sql,
            payload @ [STMT_EXECUTE, ..] => {
                let Ok(known) = self.statements.get(id_of(payload).unwrap_or_default(), "") else {
                    return Ok(Findings::default());
                };
                return check(
                    &known.sql,
                    &self.facts,
                    known.context.database.as_deref(),
                    Edits::Impossible,
                );
            }
            [REFRESH, flags, ..] if flags & REFRESH_MASTER != 0 => {
                let what = "COM_REFRESH with REFRESH_MASTER (mysqladmin refresh)".to_owned();
                return Err(Refusal { what, why: RESETS_BINLOG });
            }
            _ => return Ok(Findings::default()),
        };
        let edits = if self.client.guard.in_dump { Edits::InDump } else { Edits::Allowed };
        let findings = check(sql, &self.facts, self.state.database(), edits)?;
        let start = command.bytes.len() - sql.len();
        findings.edit(&mut command.bytes[start..]);
        if findings.has_edits() && !std::mem::replace(&mut self.client.guard.in_dump, true) {
            tracing::info!(
                user = self.client.user.name,
                "a client has set sql_log_bin; it stays on"
            );
        }
        Ok(findings)
    }

    /// Checks the SQL in user variables and procedures.
    async fn check_indirect(&mut self, findings: Findings) -> Result<(), Stopped> {
        let Findings { mut calls, variables, sets_log_bin, .. } = findings;
        let deadline = self.deadline(&ReadOptions::default());
        for name in variables {
            self.join_source().await?;
            self.connect_source(deadline).await?;
            let query =
                format!("SELECT LEFT(CAST(@`{name}` AS BINARY), {DYNAMIC_SQL_MAX}) LIMIT 1");
            let Ok(Ok(rows)) = self.select(&query).await else { continue };
            let sql = rows.value().unwrap_or_default();
            calls.extend(
                check(sql, &self.facts, self.state.database(), Edits::Impossible)
                    .map_err(Error::unreplicated)?
                    .calls,
            );
        }
        let source = match &self.source_connection {
            Some((source_target, _)) => {
                self.shared.fleet.source().unwrap_or_else(|_| source_target.clone())
            }
            None => self.source_by(deadline).await?,
        };
        let (shared, user, mut tree) = (&self.shared, &self.client.user, CallTree::new(calls));
        while let Some(procedure) = tree.next_unchecked() {
            tree.add(
                shared.catalogs.of(user).check(&shared.connector, &source, user, procedure).await,
            )
            .map_err(Error::unreplicated)?;
        }
        self.client.guard.unchecked = !tree.is_complete() && !sets_log_bin;
        Ok(())
    }
}
