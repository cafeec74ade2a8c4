//! Packets at the sizes where the protocol's encoding or the router's handling changes.

use mysql_common::constants::CapabilityFlags;

use super::step::{Execution, Sequence, Sql, Step};
use crate::servers::router::raw_client::{FRAME_MAX, Login};
use crate::support::random::Choices;

/// The router classifies commands up to this length, and streams longer ones to the source.
pub const CLASSIFIED_MAX: usize = 1 << 20;
/// Where length encodings and the router's buffers end.
const SMALL: [usize; 4] = [251, 8 << 10, 16 << 10, 1 << 16];

fn query(len: usize) -> Vec<Step> {
    vec![Step::Query(Sql { packet_len: Some(len), ..Sql::new("SELECT COUNT(*) FROM {a}") })]
}

/// A row packet of this length, if it is over 64 KiB; otherwise of about this length.
fn row(len: usize) -> Vec<Step> {
    vec![Step::Query(Sql::new(&format!("SELECT REPEAT(_binary'a', {})", len - 4)))]
}

fn prepare(len: usize) -> Vec<Step> {
    // The router keeps at most 16 MiB of statement text for a session.
    let packet_len = Some(len.min(2 * CLASSIFIED_MAX));
    let sql = Sql { packet_len, ..Sql::new("SELECT COUNT(*) FROM {a}") };
    vec![Step::Prepare(0, sql), Step::Execute(Execution::default()), Step::CloseStatement(0)]
}

/// The long execution leaves its types out, as drivers do after the first.
fn execute(len: usize) -> Vec<Step> {
    let short = Execution { value: 2, ..Execution::default() };
    let long = Execution { packet_len: Some(len), ..short };
    vec![Step::Prepare(0, Sql::new("SELECT CRC32(?)")), Step::Execute(short), Step::Execute(long)]
}

fn long_data(len: usize) -> Vec<Step> {
    let prepare = Step::Prepare(0, Sql::new("SELECT CRC32(?)"));
    vec![prepare, Step::LongData(0, len - 7), Step::Execute(Execution::default())]
}

const KINDS: [fn(usize) -> Vec<Step>; 5] = [query, row, prepare, execute, long_data];

/// Large sizes are rare, because they cost as much as hundreds of sequences.
pub fn random(choices: &mut Choices) -> Vec<Step> {
    let boundary = match choices.pick(0..400) {
        0 => FRAME_MAX,
        1..8 => CLASSIFIED_MAX,
        other => SMALL[other as usize % SMALL.len()],
    };
    let len = boundary + choices.pick(0..12) as usize - 6;
    KINDS[choices.index(KINDS.len())](len)
}

/// Each large boundary once. A short run has only the cheap ones, and one that needs a second frame.
pub fn fixed(long_run: bool) -> Vec<Sequence> {
    // The types that the router adds push this execution into a second frame.
    let mut all: Vec<Vec<Step>> = vec![execute(FRAME_MAX - 1)];
    all.extend(KINDS.map(|kind| kind(CLASSIFIED_MAX + 1)));
    if long_run {
        for len in [CLASSIFIED_MAX, FRAME_MAX] {
            all.extend(KINDS.map(|kind| kind(len)));
        }
        // This row begins like an EOF packet.
        all.push(row(FRAME_MAX + 5));
        let most_parameters = Sql::new(&format!("DO 1 IN (?{})", ",?".repeat(65_534)));
        all.push(vec![Step::Prepare(0, most_parameters)]);
    }
    let login = Login::with(CapabilityFlags::CLIENT_MULTI_RESULTS);
    let sequence = |steps: Vec<Step>| Sequence {
        name: "a boundary size".to_owned(),
        login,
        steps: [steps, vec![Step::Query(Sql::new("SELECT 1"))]].concat(),
    };
    all.into_iter().map(sequence).collect()
}
