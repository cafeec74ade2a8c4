//! Shows this router's sessions in `SHOW PROCESSLIST` under the ids that their clients got at login.

use std::collections::HashMap;

use bytes::BytesMut;
use plimsoll_mysql::binlog::reader::Reader;
use plimsoll_mysql::protocol::packets::put_text;
use plimsoll_mysql::protocol::server::command::{Command, PROCESS_INFO, STMT_FETCH};

use super::Session;
use super::context::CommandContext;
use crate::fleet::Target;
use crate::mysql::backend::literal::number;
use crate::statement::is_process_list;

/// In a binary row the BIGINT follows the header and a NULL bitmap of two bytes.
const BINARY_ID: std::ops::Range<usize> = 3..11;

/// Login ids, by the thread id on the source.
#[derive(Debug, Default)]
pub struct LoginIds(pub HashMap<u64, u32>);

impl LoginIds {
    /// The row with its first column translated. `None` if it stays as it is.
    pub fn translate(&self, row: &[u8]) -> Option<BytesMut> {
        if row.first() == Some(&0) {
            let id = self.0.get(&u64::from_le_bytes(row.get(BINARY_ID)?.try_into().ok()?))?;
            let mut translated = BytesMut::from(row);
            translated[BINARY_ID].copy_from_slice(&u64::from(*id).to_le_bytes());
            return Some(translated);
        }
        let (mut reader, mut translated) = (Reader::new(row, "row"), BytesMut::new());
        let id = self.0.get(&number(reader.text().ok()?)?)?;
        put_text(&mut translated, id.to_string().as_bytes());
        translated.extend_from_slice(reader.rest());
        Some(translated)
    }
}

impl Session {
    /// `None` unless the command returns the process list.
    pub(super) fn login_ids(
        &mut self,
        source: &Target,
        command: &Command,
        context: &CommandContext,
    ) -> Option<LoginIds> {
        let kind = *command.payload().first()?;
        let reads = !context.may_write || kind == STMT_FETCH;
        if kind != PROCESS_INFO && !(reads && self.sql(command, context, is_process_list)?) {
            return None;
        }
        let (me, mut ids) = (&self.client.user, HashMap::new());
        for entry in self.shared.sessions.all() {
            let Some(thread) = entry.activity.unlearned_thread(source) else { continue };
            // Another router user with the same account can be killed only by its thread id.
            if entry.user == me.name
                || self.shared.connector.users.server_user(&entry.user) != me.server_user
            {
                // A busy session may not have noticed that the source has restarted and reused its thread id.
                ids.entry(u64::from(thread)).and_modify(|id| *id = thread).or_insert(entry.id);
            }
        }
        Some(LoginIds(ids))
    }
}
