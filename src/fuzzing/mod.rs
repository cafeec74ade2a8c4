//! The fuzz targets, and the replay of their corpora. A panic is a finding. Not part of the API.
//!
//! Each target is a function that parses external bytes: from a disk (`wal::fuzzing`), a server, another process of
//! the cluster, a client or an operator. The input is parsed as is, and again with corrected lengths and checksums, to
//! reach the code after those checks. A parser must not panic or allocate out of proportion to its input, parsers of
//! the same format must agree, and parsed values must survive a round trip.
//!
//! The targets use no network or server.

mod ddl;
mod peers;
mod postgres;
mod router;
mod texts;

pub use crate::backup::fuzz as backup;
pub use ddl::ddl;
pub use peers::{message, packet};
pub use plimsoll_binlog_server::fuzzing::binlog_reader;
pub use plimsoll_mysql::fuzzing::{gtid_set, payload, stream};
pub use postgres::{postgres_message, postgres_standby, postgres_text, postgres_wal};
pub use router::{answer, command};
pub use texts::{config, invitation, promise, properties, server_url, statement, token};
pub use wal::fuzzing::{beginning, frame, index, parcel, record, segment};

/// One binlog event, for the decoders and for the applier.
pub fn event(bytes: &[u8]) {
    plimsoll_mysql::fuzzing::event(bytes);
    crate::apply::fuzz_sequence_event(bytes);
}

/// A table map and its row events, for the decoders and for the applier.
pub fn rows(bytes: &[u8]) {
    plimsoll_mysql::fuzzing::rows(bytes);
    crate::apply::fuzz_compaction(bytes);
}

/// A JSON document, in the binlog's form and as the text that `verify` compares.
pub fn json(bytes: &[u8]) {
    plimsoll_mysql::fuzzing::json(bytes);
    drop(plimsoll_mysql_to_postgres::verify::json::canonical(bytes));
}

/// Takes hostile bytes.
pub type Target = fn(&[u8]);

/// Every target by its name, which is also that of its program, its corpus and its regressions.
pub const TARGETS: [(&str, Target); 30] = [
    ("segment", segment),
    ("frame", frame),
    ("record", record),
    ("parcel", parcel),
    ("index", index),
    ("beginning", beginning),
    ("promise", promise),
    ("event", event),
    ("payload", payload),
    ("rows", rows),
    ("json", json),
    ("stream", stream),
    ("gtid_set", gtid_set),
    ("packet", packet),
    ("message", message),
    ("command", command),
    ("answer", answer),
    ("binlog_reader", binlog_reader),
    ("token", token),
    ("config", config),
    ("backup", backup),
    ("statement", statement),
    ("ddl", ddl),
    ("invitation", invitation),
    ("server_url", server_url),
    ("properties", properties),
    ("postgres_message", postgres_message),
    ("postgres_wal", postgres_wal),
    ("postgres_standby", postgres_standby),
    ("postgres_text", postgres_text),
];
