//! Entry points for the fuzz targets into parsers that are private to this crate.

use super::backend::literal::Rows;
use super::session::hand_over::replay::Replay;
use super::session::held::{Ended, Held};
use super::session::process_list::LoginIds;
use crate::defaults::{Dialect, Variables};
use crate::statement::changes::{Context, changes};
use crate::statement::replication::{Edits, check};
use crate::statement::{Facts, Impact, is_process_list};

/// The bytes as a packet that may bypass replication, and as the body of a procedure.
fn replication(sql: &[u8], facts: &Facts) {
    let _ = (Impact::of(sql, facts), is_process_list(sql, facts));
    for prefix in [&b""[..], b"SET sql_log_bin=", b"SET GLOBAL gtid_purged="] {
        let mut sql = [prefix, sql].concat();
        if let Ok(findings) = check(&sql, facts, Some(b"d"), Edits::InDump) {
            findings.edit(&mut sql);
        }
    }
    let row = [None, Some(Vec::new()), Some([b"CREATE PROCEDURE p() ", sql].concat())];
    for procedure in check(b"CALL d.p", facts, None, Edits::Impossible).unwrap_or_default().calls {
        drop(procedure.check(&row, facts.flavor));
    }
}

/// The bytes as SQL that changes a session, and as the server's answer to a query about that.
pub fn session_state(bytes: &[u8], facts: &Facts) {
    let context = Context { facts, database: Some(b"d"), parameters: &[Some(bytes), None] };
    let mut held = Held::default();
    for failed in [None, Some(1146)] {
        held.apply(changes(bytes, &context), Ended { failed, leaves_state: false });
        assert!(held.binds() || !held.pins_reads(), "what pins reads is lost with the connection");
    }
    replication(bytes, facts);
    let view = ("v".to_owned(), String::from_utf8_lossy(bytes).into_owned());
    let _ = crate::statement::views::Views::of(&[view], facts.flavor).named_in(bytes, facts);
    Replay::default().note(&[plimsoll_mysql::protocol::server::command::QUERY], bytes, facts);
    let _ = crate::tls_requirement::check(Some(b"0"), Some(bytes));
    let dialect = Dialect { flavor: facts.flavor, version: (8, 0, 0) };
    drop(Variables::read(bytes).statement(&Variables::read(b"time_zone=;system_zone="), dialect));
    drop(LoginIds([(0, 1)].into()).translate(bytes));
    let mut rows = Rows::default();
    for column in bytes.rchunks(6).take(4) {
        rows.add_column(column);
    }
    if rows.add_row(bytes).is_ok() {
        drop((rows.number(), rows.literal(0, true), rows.literal(0, false)));
    }
}
