use plimsoll_mysql::server::Flavor;

use super::*;
use crate::statement::Facts;
use crate::statement::changes::{Context, changes};

/// Runs packets in order. One that starts with `!` fails.
fn after(packets: &[&str]) -> Held {
    let (mut held, facts) = (Held::default(), Facts::new(Flavor::Mariadb));
    let context = Context { facts: &facts, database: Some(b"d"), parameters: &[] };
    for packet in packets {
        let failed = packet.starts_with('!').then_some(1146);
        let changes = changes(packet.trim_start_matches('!').as_bytes(), &context);
        held.apply(changes, Ended { failed, leaves_state: false });
    }
    held
}

#[test]
fn state_ends_only_when_that_is_certain() {
    let (create, drop) = ("CREATE TEMPORARY TABLE t (a INT)", "DROP TABLE t");
    let rename = "ALTER TABLE t RENAME u";
    for (packets, binds, pins) in [
        (&[create][..], true, true),
        (&[create, drop], false, false),
        (&[create, "!DROP TABLE t, u"], true, true),
        (&[create, "DROP TABLE e.t"], true, true),
        (&[create, rename, create, drop], true, true),
        (&[create, rename, "DROP TABLE u"], false, false),
        (&[rename], false, false),
        (&["!LOCK TABLES t READ"], false, false),
        (&["!LOCK TABLES t READ; SELECT * FROM u"], true, true),
        (&["FLUSH TABLES WITH READ LOCK", "BEGIN"], true, true),
        (&["HANDLER t OPEN", "HANDLER u OPEN", "HANDLER t CLOSE"], true, false),
        (&["PREPARE s FROM 'SELECT 1'", "EXECUTE s", "DEALLOCATE PREPARE s"], false, false),
        (&["PREPARE s FROM @sql", "EXECUTE s", "DEALLOCATE PREPARE s"], true, true),
        (&["DO GET_LOCK(USER(), 0)", "DO RELEASE_LOCK(USER())"], true, false),
        (&["DO GET_LOCK(USER(), 0)", "DO RELEASE_ALL_LOCKS()"], false, false),
        (&["SET timestamp=UNIX_TIMESTAMP()", "SET timestamp=DEFAULT"], false, false),
        (&["SET sql_log_bin=0"], true, false),
        (&["SET @a=1"], false, false),
        (&["SET @a=1; INSERT INTO t VALUES (1)"], true, true),
        (&["!SET time_zone='UTC'"], false, false),
    ] {
        let held = after(packets);
        assert_eq!((held.binds(), held.pins_reads()), (binds, pins), "{packets:?}: {held:?}");
        assert_eq!(held.describe().is_some(), binds);
    }
}

#[test]
fn settings_before_an_error_are_read_back() {
    let held = after(&["!SET max_join_size=5, character_set_connection=latin1; SELECT * FROM u"]);
    let expected = ["collation_connection", "max_join_size", "sql_big_selects"];
    let expected = expected.map(|name| Question::Setting(name.to_owned()));
    assert!(held.questions().eq(&expected), "{held:?}");
}

#[test]
fn memory_is_bounded() {
    let packets: Vec<String> =
        (0..2 * ENTRIES_MAX).map(|n| format!("SELECT GET_LOCK('{n}', 0) INTO @v{n}")).collect();
    let held = after(&packets.iter().map(String::as_str).collect::<Vec<_>>());
    assert!(held.certainly_pins_reads() && held.variables.len() == VARIABLES_MAX);
    assert!(held.resources.len() <= ENTRIES_MAX + 1 && held.questions.len() <= ENTRIES_MAX);
}
