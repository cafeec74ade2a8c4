//! The table of cases, and what holds for every statement.

use plimsoll_mysql::server::Flavor;
use proptest::prelude::*;

use super::*;

/// One line of `cases.txt` with its heading.
struct Case {
    verdict: &'static str,
    flavors: Vec<Flavor>,
    sql: Vec<u8>,
}

fn cases() -> Vec<Case> {
    let both = [Flavor::Mysql, Flavor::Mariadb];
    let (mut verdict, mut flavors, mut cases) = ("", both.to_vec(), Vec::new());
    for line in include_str!("cases.txt").lines() {
        if let Some(heading) = line.strip_prefix("== ") {
            let of = |flavor: &Flavor| heading.strip_suffix(&format!(" {flavor}").to_lowercase());
            let own = both.iter().find_map(|flavor| of(flavor).map(|rest| (rest, vec![*flavor])));
            (verdict, flavors) = own.unwrap_or((heading, both.to_vec()));
        } else if !verdict.is_empty() && !line.is_empty() {
            let sql = line.replace("\\n", "\n").replace("\\t", "\t").replace("\\0", "\0");
            cases.push(Case { verdict, flavors: flavors.clone(), sql: sql.into_bytes() });
        }
    }
    cases
}

/// A verdict in the form of the headings of `cases.txt`.
fn describe(verdict: &Result<Verdict, BadReadOptions>) -> String {
    let Ok(verdict) = verdict else { return "error".to_owned() };
    match &verdict.destination {
        Destination::Read => "read".to_owned(),
        Destination::Last => "last".to_owned(),
        Destination::Source { why: Why::ExecutableComment, trace } => {
            format!("source executable-comment {trace:?}").to_lowercase()
        }
        Destination::Source { why, trace } => format!("source {why:?} {trace:?}").to_lowercase(),
        Destination::Settings(settings) => {
            let names: Vec<&str> = settings.iter().map(|setting| setting.name.as_str()).collect();
            format!("settings {}", names.join(" "))
        }
        Destination::Use(name) => format!("use {}", String::from_utf8_lossy(name)),
        Destination::Begin { read_only: false } => "begin".to_owned(),
        Destination::Begin { read_only: true } => "begin read-only".to_owned(),
        Destination::End => "end".to_owned(),
        Destination::Own(Own::Status) => "own status".to_owned(),
        Destination::Own(Own::Timestamp) => "own timestamp".to_owned(),
        Destination::Own(Own::Kill { query: true, id }) => format!("own kill query {id}"),
        Destination::Own(Own::Kill { query: false, id }) => format!("own kill {id}"),
        Destination::Own(Own::Set(options)) => {
            let level = options.level.map(|level| format!(" consistency={level}"));
            let after = options.after.as_ref().map(|after| format!(" after={after}"));
            let wait = options.max_wait.map(|wait| format!(" max_wait={}s", wait.as_secs()));
            let words = [level, after, wait].into_iter().flatten();
            format!("own{}", words.collect::<String>())
        }
    }
}

#[test]
fn each_case_has_its_verdict() {
    let cases = cases();
    assert!(cases.len() > 300, "{}", cases.len());
    let mut wrong = Vec::new();
    for Case { verdict, flavors, sql } in cases {
        for flavor in flavors {
            let found = describe(&classify(&sql, &Facts::new(flavor)));
            if found != verdict {
                let sql = String::from_utf8_lossy(&sql).into_owned();
                wrong.push(format!("{flavor}: {sql:?}\n    is {found}, not {verdict}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{} wrong:\n{}", wrong.len(), wrong.join("\n"));
}

fn verdict(sql: &str, facts: &Facts) -> String {
    describe(&classify(sql.as_bytes(), facts))
}

#[test]
fn session_state_changes_the_route() {
    let fresh = Facts::new(Flavor::Mysql);
    let writing = Facts { transaction: Transaction::ReadWrite, ..fresh.clone() };
    let reading = Facts { transaction: Transaction::ReadOnly, ..fresh.clone() };
    let manual = Facts { autocommit: false, ..fresh.clone() };
    let pinned = Facts { pinned: true, ..fresh.clone() };
    let local = Facts { local_database: true, ..fresh.clone() };
    let read_only = "START TRANSACTION READ ONLY";
    for (sql, facts, expected) in [
        ("SELECT 1", &writing, "source transaction none"),
        ("SELECT 1", &manual, "source transaction none"),
        ("SELECT 1", &reading, "read"),
        ("SELECT 1", &Facts { autocommit: false, ..reading.clone() }, "read"),
        ("SELECT 1", &pinned, "source pinned none"),
        ("SELECT 1", &local, "source server none"),
        ("SHOW WARNINGS", &writing, "last"),
        ("SHOW PLIMSOLL STATUS", &writing, "own status"),
        ("COMMIT", &writing, "end"),
        (read_only, &writing, "begin"),
        (read_only, &pinned, "begin"),
        (read_only, &reading, "begin read-only"),
    ] {
        assert_eq!(verdict(sql, facts), expected, "{sql}: {facts:?}");
    }
}

#[test]
fn sql_mode_and_character_set_say_how_quotes_are_read() {
    let mut facts = Facts::new(Flavor::Mariadb);
    let backslash = r"SELECT '\', ' FOR UPDATE -- '";
    assert_eq!(verdict(backslash, &facts), "source lock none");
    facts.note_variable("sql_mode", "STRICT_TRANS_TABLES,NO_BACKSLASH_ESCAPES");
    assert_eq!(verdict(backslash, &facts), "read");
    assert_eq!(verdict(r"SELECT '\' FOR UPDATE -- '", &facts), "source lock none");

    let quotes = r#"SELECT "charge"(1)"#;
    facts.note_variable("sql_mode", "");
    assert_eq!(verdict(quotes, &facts), "read", "a string; the server refuses it");
    facts.note_variable("sql_mode", "REAL_AS_FLOAT,ANSI_QUOTES");
    assert_eq!(verdict(quotes, &facts), "source function unknown");
    assert_eq!(verdict(r#"USE "shop""#, &facts), "use shop");
    facts.note_variable("sql_mode", "PIPES_AS_CONCAT,ORACLE");
    assert_eq!(verdict("SELECT 1", &facts), "source unclear unknown");

    let facts = |charset: &str| {
        let mut facts = Facts::new(Flavor::Mysql);
        facts.note_variable("character_set_client", charset);
        facts
    };
    let describe = |sql: &[u8], charset: &str| describe(&classify(sql, &facts(charset)));
    // In gbk the backslash is the second half of a letter.
    let hidden = b"SELECT '\xd5\\' FOR UPDATE -- '";
    assert_eq!(describe(hidden, "gbk"), "source unclear unknown");
    assert_eq!(describe(b"SELECT 'a'", "gbk"), "read");
    // In latin1 there is a blank that is no ASCII.
    assert_eq!(describe(b"SELECT 1 FOR\xa0UPDATE", "latin1"), "source unclear unknown");
    assert_eq!(describe(b"SELECT '\xe9'", "latin1"), "read");
    assert_eq!(describe(b"SELECT '\xff\xfe'", "utf8mb4"), "read", "no UTF-8, no harm");
}

#[test]
fn what_may_have_committed_a_part_is_known() {
    let facts = Facts::new(Flavor::Mysql);
    for (sql, stays, refused_whole) in [
        ("INSERT INTO t VALUES (1)", true, true),
        ("(SELECT 1) UNION (SELECT 2); UPDATE t SET a = 'x;y'", true, true),
        ("UPDATE t SET a = 1; COMMIT", false, true),
        ("INSERT INTO t VALUES (1) /*!50000 ; COMMIT */", false, true),
        ("ALTER TABLE t ADD b INT", false, true),
        ("; CALL p()", false, false),
        ("/* INSERT */ CALL p()", false, false),
        ("/*!50000 CALL p() */", false, false),
        ("BEGIN NOT ATOMIC INSERT INTO t VALUES (1); COMMIT; END", false, false),
        ("EXECUTE p", false, false),
    ] {
        assert_eq!(stays_in_transaction(sql.as_bytes(), &facts), stays, "{sql}");
        assert_eq!(is_refused_whole(sql.as_bytes(), &facts), refused_whole, "{sql}");
    }
}

#[test]
fn a_read_that_may_call_what_writes_is_known() {
    let facts = Facts::new(Flavor::Mysql);
    for (sql, expected) in [
        ("SELECT 1", true),
        ("(SELECT 1) UNION SELECT NOW()", true),
        ("SELECT 'FROM v', 2 -- FROM v", true),
        ("VALUES ROW(1)", true),
        ("SHOW TABLES FROM shop", true),
        ("DESCRIBE v", true),
        ("SELECT * FROM v", false),
        ("SELECT 1; SELECT (SELECT a FROM v)", false),
        ("SHOW TABLES; SELECT 1 FROM v", false),
        ("WITH a AS (TABLE v) SELECT 1", false),
        ("EXPLAIN ANALYZE TABLE v", false),
        ("SELECT 1 /*!50000 FROM v */", false),
        // A false positive that is not worth a closer check.
        ("SELECT TRIM('a' FROM 'b')", false),
    ] {
        assert_eq!(cannot_write(sql.as_bytes(), &facts), expected, "{sql}");
    }
}

#[test]
fn a_call_is_found_wherever_it_stands() {
    let facts = Facts::new(Flavor::Mysql);
    for (sql, expected) in [
        ("CREATE TABLE t (a INT); SELECT 'CALL p()'", true),
        ("SELECT 1; CALL p()", false),
        ("SELECT 1 /*!50000 ; CALL p() */", false),
        ("EXECUTE p", false),
    ] {
        assert_eq!(calls_nothing(sql.as_bytes(), &facts), expected, "{sql}");
    }
}

#[test]
fn a_hint_is_read_wherever_it_stands() {
    let options = |sql: &str| classify(sql.as_bytes(), &Facts::new(Flavor::Mysql)).unwrap().options;
    let hint = "/* plimsoll: consistency=bounded=500ms after=aYB max_wait=200ms */";
    let expected =
        ReadOptions::parse("consistency=bounded=500ms after=aYB max_wait=200ms").unwrap();
    for sql in [
        format!("{hint} SELECT 1"),
        format!("SELECT {hint} 1"),
        format!("SELECT 1{hint}"),
        format!("SELECT 1; {hint}"),
        hint.replace("plimsoll:", "PLIMSOLL:\n"),
    ] {
        assert_eq!(options(&sql), expected, "{sql}");
    }
    for none in ["SELECT 1", "SELECT '/* plimsoll: x */'", "-- /* plimsoll: x */", "/* plimsoll */"]
    {
        assert_eq!(options(none), ReadOptions::default(), "{none}");
    }
}

#[test]
fn settings_can_be_replayed() {
    let sql =
        b"SET NAMES utf8mb4 COLLATE utf8mb4_bin , @@session.sql_mode = 'a,b',SESSION autocommit=1;";
    let destination = classify(sql, &Facts::new(Flavor::Mysql)).unwrap().destination;
    let Destination::Settings(settings) = destination else { panic!("{destination:?}") };
    let again: Vec<_> = settings.iter().map(|one| String::from_utf8_lossy(&one.sql)).collect();
    let expected =
        ["NAMES utf8mb4 COLLATE utf8mb4_bin", "@@session.sql_mode = 'a,b'", "SESSION autocommit=1"];
    assert_eq!(again, expected);
}

/// Pieces that mean something together.
fn piece() -> impl Strategy<Value = &'static str> {
    let words = "SELECT SHOW SET BEGIN WITH AS FROM FOR UPDATE INTO LOCK IN SHARE MODE id GET_LOCK COUNT charge \
                 INSERT VALUES NEXT VALUE TEMPORARY CREATE TABLE EXPLAIN USE NAMES GLOBAL SESSION TRANSACTION \
                 FOUND_ROWS mysql ( ) ( ) , ; = := @ @@ . * + 1 1e5 .5 0x1F 'a' \"b\" `c` 'it''s' START READ ONLY";
    let words: Vec<&str> = words.split_ascii_whitespace().collect();
    proptest::sample::select(words)
}

fn blank() -> impl Strategy<Value = &'static str> {
    proptest::sample::select(vec![
        " ",
        "\n",
        "\t ",
        "/**/",
        "/* INTO */",
        " -- x\n",
        "#\n",
        " /*'*/ ",
    ])
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn no_bytes_panic(sql in proptest::collection::vec(any::<u8>(), 0..80)) {
        let _ = classify(&sql, &Facts::new(Flavor::Mysql));
    }

    /// White space and comments between tokens do not change the verdict.
    #[test]
    fn white_space_and_comments_change_nothing(
        pieces in proptest::collection::vec((piece(), blank()), 1..12)
    ) {
        let facts = Facts::new(Flavor::Mariadb);
        let plain: String = pieces.iter().map(|(piece, _)| format!("{piece} ")).collect();
        let spaced: String = pieces.iter().map(|(piece, blank)| format!("{piece}{blank}")).collect();
        prop_assert_eq!(verdict(&plain, &facts), verdict(&spaced, &facts), "{}", spaced);
    }

    /// More words never turn a statement for the source into a read.
    #[test]
    fn what_is_for_the_source_stays_so(
        before in proptest::collection::vec(piece(), 0..6),
        after in proptest::collection::vec(piece(), 0..6),
        why in proptest::sample::select(vec!["FOR UPDATE", "INTO @a", "charge(1)", "@a", "LOCK IN SHARE MODE"]),
    ) {
        let sql = format!("SELECT {} {why} {}", before.join(" "), after.join(" "));
        prop_assert_ne!(verdict(&sql, &Facts::new(Flavor::Mysql)), "read", "{}", sql);
    }
}
