//! Runs a query at the local server, and corrects what it says about binlogs. The server still checks the syntax and the
//! user's privileges, and gives the columns of its version.

use std::sync::PoisonError;

use plimsoll_mysql::binlog::{Checksum, FormatDescription, GtidState};
use plimsoll_mysql::protocol::server::answer::Expected;
use plimsoll_mysql::protocol::server::command::Command;
use plimsoll_mysql::server::{Row, text};
use tokio::time::timeout;
use wal::{BinlogPosition, Lsn};

use super::Session;
use super::backend::{Column, Table};
use super::effect::Effect;
use super::statement::{self, Replacement, Statement, Value};
use super::variables::Variable;
use crate::binlog::{History, Position, file_name, files, gtids, index, native, parse_file_name};
use crate::dump;
use crate::error::Error;
use crate::member::ReplicaStatus;

/// The position that matches the session's data. One statement finds it at most once.
type Found = Option<(Position, GtidState)>;

impl Session<'_> {
    pub(super) async fn query(&mut self, command: &mut Command) -> Result<(), Error> {
        let query = command.payload();
        let sql = self.backend.split(query)?.1;
        let statement = Statement::of(sql, self.flavor());
        if !matches!(statement, Statement::Unsupported(_)) {
            self.admit(Effect::of(sql, self.flavor())).await?;
        }
        let table = match statement {
            Statement::Other { replacements, keeps_snapshot } => {
                if !replacements.is_empty() {
                    *command = self.evaluate(query, &replacements).await?;
                }
                if !keeps_snapshot {
                    self.pin.end_snapshot();
                }
                return self
                    .backend
                    .forward(command, &mut self.client, Some(Expected::Results))
                    .await;
            }
            Statement::Kill { id, only_query } => return self.kill(command, id, only_query).await,
            Statement::Unsupported(what) => return Err(Error::Unsupported(what)),
            Statement::Snapshot => self.start_snapshot(query).await?,
            Statement::GlobalLock => self.lock_globally(query).await?,
            Statement::TableLock => self.lock_tables(query).await?,
            Statement::Unlock => self.unlock(query).await?,
            Statement::BinlogStatus => self.binlog_status(query).await?,
            Statement::BinaryLogs => self.binary_logs(query).await?,
            Statement::BinlogEvents(range) => return self.binlog_events(command, range).await,
            Statement::Settings => self.settings(query).await?,
            Statement::ReplicaStatus => {
                let mut table = self.backend.table(query).await?;
                if let Some(status) =
                    self.server.member.replica_status().filter(|_| table.rows.is_empty())
                {
                    table.rows.push(row(&table, |_, column| replica_status(column, &status)));
                }
                table
            }
        };
        table.send(command, &mut self.client);
        Ok(())
    }

    async fn evaluate(&self, query: &[u8], replacements: &[Replacement]) -> Result<Command, Error> {
        let (mut literals, mut found) = (Vec::new(), None);
        for replacement in replacements {
            literals.push(match &replacement.value {
                Value::Variable(variable) => {
                    variable.literal(&self.value(*variable, &mut found).await?)
                }
                Value::GtidPosition(file, offset) => {
                    let gtids = self.gtids_at(file, *offset).await?;
                    gtids.map_or_else(
                        || "NULL".to_owned(),
                        |gtids| format!("'{}'", gtids.position()),
                    )
                }
            });
        }
        let (prefix, sql) = self.backend.split(query)?;
        let edited = [prefix, &statement::replace(sql, replacements, &literals)].concat();
        if edited.len() >= plimsoll_mysql::protocol::packets::MAX_FRAME {
            return Err(Error::Unsupported("a statement with so many binlog variables"));
        }
        Ok(Command::of(&edited))
    }

    async fn binlog_status(&mut self, query: &[u8]) -> Result<Table, Error> {
        let mut table = self.backend.table(query).await?;
        let (position, gtids) = self.position(&mut None).await?;
        table.rows = vec![row(&table, |index, column| match index {
            0 => Some(file_name(position.file)),
            1 => Some(position.offset.to_string()),
            _ if column.name.contains("Gtid") => Some(gtids.position()),
            _ => Some(String::new()),
        })];
        Ok(table)
    }

    async fn binary_logs(&mut self, query: &[u8]) -> Result<Table, Error> {
        let mut table = self.backend.table(query).await?;
        self.catch_up(|| *self.server.log.visible().borrow()).await;
        let (server, searcher) = (self.server.clone(), self.server.clone());
        let search = async {
            let turn = self.server.searching.clone().lock_owned().await;
            let search = move |history: &mut History, visible| {
                let _turn = turn;
                searcher.archived.search(history, visible)
            };
            self.server.read(search).await
        };
        if self.server.member.archive().is_some()
            && let Ok(Err(error)) = timeout(index::SEARCH_FOR, search).await
        {
            tracing::info!(%error, "cannot list the archive's binlog files");
        }
        let ends = self
            .server
            .read(move |history, visible| server.archived.list(history.local(), visible))
            .await?;
        let file = |end: &Position| {
            let values = [file_name(end.file), end.offset.to_string()];
            // MySQL's third column is `Encrypted`.
            row(&table, |index, _| Some(values.get(index).map_or("No", String::as_str).to_owned()))
        };
        table.rows = ends.iter().map(file).collect();
        Ok(table)
    }

    async fn settings(&mut self, query: &[u8]) -> Result<Table, Error> {
        let (mut table, mut found) = (self.backend.table(query).await?, None);
        for row in &mut table.rows {
            if let Some(variable) = Variable::named(text(row, 0).as_bytes(), self.flavor())
                && let Some(value) = row.get_mut(1)
            {
                *value = Some(self.value(variable, &mut found).await?.into_bytes());
            }
        }
        Ok(table)
    }

    async fn value(&self, variable: Variable, found: &mut Found) -> Result<String, Error> {
        Ok(match variable {
            Variable::ServerId => self.server.server_id().to_string(),
            Variable::ServerUuid => self.server.server_uuid(),
            Variable::LogsUpdates => "ON".to_owned(),
            Variable::ReadOnly => "OFF".to_owned(),
            Variable::Checksum => {
                let end = self
                    .server
                    .read(|history, visible| files::mark_at(history.local(), visible))
                    .await?;
                let checksum = FormatDescription::decode(&end.file.format)?.checksum;
                if checksum == Checksum::Crc32 { "CRC32" } else { "NONE" }.to_owned()
            }
            Variable::Purged => self.purged().await?.to_string(),
            Variable::GtidPosition => self.position(found).await?.1.position(),
            Variable::GtidState => self.position(found).await?.1.to_string(),
            Variable::SnapshotFile => file_name(self.position(found).await?.0.file),
            Variable::SnapshotOffset => self.position(found).await?.0.offset.to_string(),
        })
    }

    async fn position(&self, found: &mut Found) -> Result<(Position, GtidState), Error> {
        if let Some(found) = found {
            return Ok(found.clone());
        }
        let lsn = self.data_lsn().await?;
        let read = self.server.read(move |history, visible| {
            let position = files::mark_at(&history.log_with(lsn.next())?, lsn)?.position();
            Ok((position, gtids::before(history, lsn.next(), visible)?.unwrap_or_default()))
        });
        Ok(found.insert(read.await?).clone())
    }

    /// The GTIDs before the first available record. An archive that does not answer counts as empty.
    async fn purged(&self) -> Result<GtidState, Error> {
        let server = self.server.clone();
        let read = self.server.read(move |history, visible| {
            let first = history.first_from(Lsn::FIRST).unwrap_or(history.first_local());
            let mut known = server.purged.lock().unwrap_or_else(PoisonError::into_inner);
            if known.as_ref().is_none_or(|(lsn, _)| *lsn != first) {
                *known = gtids::before(history, first, visible)?.map(|gtids| (first, gtids));
            }
            Ok(known.clone().map(|(_, gtids)| gtids).unwrap_or_default())
        });
        read.await
    }

    /// `None` for a position that is not in the binlog.
    async fn gtids_at(&self, file: &str, offset: u64) -> Result<Option<GtidState>, Error> {
        let (source, history) = (BinlogPosition::new(file, offset), self.server.history());
        if parse_file_name(file).is_none()
            && self.server.member.replica_has(&source).await != Some(false)
        {
            return Ok(None);
        }
        let read = self.server.read(move |local, visible| {
            let position = match parse_file_name(&source.file) {
                Some(file) => Some(Position { file, offset }),
                None if native::is_ambiguous(local, &source.file, visible)? => None,
                None => native::translate(local.local(), &source, visible)?,
            };
            let Some(position) = position else { return Ok(None) };
            let (mut history, lsn) = dump::record_before(history, position, visible)?;
            let next = history.first_from(lsn.next())?;
            gtids::before(&mut history, next, visible)
        });
        match read.await {
            Err(Error::Position(_) | Error::Ahead(_)) => Ok(None),
            read => read,
        }
    }
}

fn row(table: &Table, value: impl Fn(usize, &Column) -> Option<String>) -> Row {
    table
        .columns
        .iter()
        .enumerate()
        .map(|(index, column)| value(index, column).map(String::into_bytes))
        .collect()
}

/// One column of `SHOW REPLICA STATUS`, in either flavor's words. [pure]
fn replica_status(column: &Column, status: &ReplicaStatus) -> Option<String> {
    let name = column.name.replace("Slave", "Replica").replace("Master", "Source");
    let (host, port) = plimsoll_node::address::split(&status.source).unwrap_or_default();
    let value = match name.as_str() {
        "Seconds_Behind_Source" => {
            return status.lag.filter(|_| status.is_applying).map(|lag| lag.as_secs().to_string());
        }
        "SQL_Remaining_Delay" => return None,
        "Replica_IO_State" => "Replicating through Plimsoll",
        "Source_Host" => host,
        "Source_Port" => return Some(port.to_string()),
        "Replica_IO_Running" if status.is_receiving => "Yes",
        "Replica_IO_Running" => "Connecting",
        "Replica_SQL_Running" if status.is_applying => "Yes",
        "Replica_SQL_Running" => "No",
        "Last_Error" | "Last_SQL_Error" => &status.error,
        // ER_UNKNOWN_ERROR.
        "Last_Errno" | "Last_SQL_Errno" if !status.error.is_empty() => "1105",
        _ if column.is_numeric => "0",
        _ => "",
    };
    Some(value.to_owned())
}
