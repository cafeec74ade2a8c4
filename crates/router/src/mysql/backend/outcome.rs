//! What a server's answer says about its session. [pure]

use plimsoll_mysql::protocol::server::ok::{Change, LAST_GTID, OkPacket, Status};

/// What the session needs to know of a command's result.
#[derive(Debug, Default)]
pub struct Outcome {
    /// The server's status flags.
    pub status: Option<Status>,
    /// The error that the server answered with.
    pub failed: Option<u16>,
    /// The GTID of the last commit, as the server reports it.
    pub gtid: Option<Vec<u8>>,
    /// Another result of the same packet followed the GTID, and may have read newer data.
    pub gtid_before_end: bool,
    /// Variables that affect how SQL is parsed, and their new values.
    pub variables: Vec<(String, String)>,
    /// The default database has changed; empty once it was dropped.
    pub database: Option<Vec<u8>>,
    /// The server has reported a change of session state.
    pub leaves_state: bool,
    /// The last OK reported warnings or affected rows.
    pub has_diagnostics: bool,
    /// What `LAST_INSERT_ID()` gives now.
    pub last_insert_id: Option<u64>,
    /// The server's id of a statement that was prepared, and how many parameters it has.
    pub prepared: Option<(u32, u16)>,
}

impl Outcome {
    /// Records the status and session changes in an OK packet.
    pub fn note(&mut self, ok: &OkPacket<'_>) {
        self.status = Some(ok.status);
        self.has_diagnostics = ok.has_diagnostics();
        self.last_insert_id = ok.last_insert_id().or(self.last_insert_id);
        for change in ok.changes() {
            match change {
                Change::Gtids(gtid) | Change::Variable(LAST_GTID, gtid) if !gtid.is_empty() => {
                    self.gtid = Some(gtid.to_vec());
                    self.gtid_before_end = ok.status.more_results();
                }
                Change::Variable(name, value) => {
                    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
                    self.variables.push((text(name), text(value)));
                }
                // Within a procedure that is its own database. No server reports the return to none.
                Change::Database(_) if ok.ends_rows() => {}
                Change::Database(name) => self.database = Some(name.to_vec()),
                Change::State => self.leaves_state = true,
                Change::Gtids(_) | Change::Other => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_after_a_write_may_read_newer_data() {
        let ok = |status: u16| {
            let [low, high] = (0x4002 | status).to_le_bytes();
            [&[0, 1, 0, low, high, 0, 0, 0, 6, 3][..], &[4, 0, 2, b'0', b'1']].concat()
        };
        let mut outcome = Outcome::default();
        for (status, before_end) in [(8, true), (0, false)] {
            outcome.note(&OkPacket::read(&ok(status)).unwrap());
            assert_eq!(outcome.gtid.as_deref(), Some(&b"01"[..]));
            assert_eq!(outcome.gtid_before_end, before_end);
        }
    }
}
