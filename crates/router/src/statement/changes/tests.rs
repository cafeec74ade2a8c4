use super::*;

fn describe(change: &Change) -> String {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let table = |(database, name): &Table| format!("{}.{}", text(database), text(name));
    let resource = |resource: &Resource| match resource {
        Resource::TemporaryTable(name) => table(name),
        Resource::Handler(name) => format!("handler {}", text(name)),
        other => format!("{other:?}").replace('"', ""),
    };
    match change {
        Change::Set(setting) if setting.computed => format!("{}?", setting.name),
        Change::Set(setting) => format!("{}: {}", setting.name, text(&setting.sql)),
        Change::Role(sql) => text(sql),
        Change::Hold(held) | Change::MayHold(held) => format!("+{}", resource(held)),
        Change::Release(held) => format!("-{}", resource(held)),
        Change::Rename(Some((from, to))) => format!("{}>{}", table(from), table(to)),
        other => format!("{other:?}").replace('"', ""),
    }
}

fn read(sql: &str, flavor: Flavor) -> Changes {
    let (facts, parameters) = (Facts::new(flavor), [None, Some(&b"p"[..])]);
    changes(
        sql.as_bytes(),
        &Context { facts: &facts, database: Some(b"d"), parameters: &parameters },
    )
}

fn check(cases: &[(&str, &str)]) {
    let mut wrong = Vec::new();
    for (sql, expected) in cases {
        for flavor in [Flavor::Mysql, Flavor::Mariadb] {
            let found: Vec<String> = read(sql, flavor).list.iter().map(describe).collect();
            if found.join(" | ") != *expected {
                wrong.push(format!("{flavor}: {sql}\n    {}", found.join(" | ")));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn every_form_of_set_is_replayed_read_back_or_held() {
    check(&[
        (
            "SET SESSION TRANSACTION READ ONLY, ISOLATION LEVEL READ COMMITTED",
            "transaction_read_only: SESSION TRANSACTION READ ONLY | \
             transaction_isolation: SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED",
        ),
        ("SET tx_isolation=1", "transaction_isolation: tx_isolation=1"),
        ("SET @@tx_isolation=1", "NextTransaction"),
        ("SET @@local.tx_read_only=@a", "transaction_read_only?"),
        ("SET NAMES utf8mb4, time_zone=DEFAULT", "names: NAMES utf8mb4 | time_zone?"),
        ("SET CHARACTER SET utf8", "names?"),
        ("SET optimizer_switch='mrr=off'", "optimizer_switch?"),
        ("SET a='\u{e9}', b='\\n', c=?, d=1+1", "a? | b? | c? | d?"),
        ("SET GLOBAL a=1, b=2", "b?"),
        ("SET @@GLOBAL.a=1, b=2", "b: b=2"),
        (
            "SET @A=-1, @b='x', @c.d=1",
            "+UnknownVariables | @a: @A=-1 | Variable(b) | +UnknownVariables",
        ),
        ("SET @a=f(1)", "Runs(Function) | Variable(a)"),
        ("SET ROLE clerk", "ROLE clerk"),
        ("SET timestamp=UNIX_TIMESTAMP()", "+Setting(timestamp)"),
        (
            "SET sql_auto_is_null=1, sql_log_bin=0",
            "+Setting(sql_auto_is_null) | +SourceSetting(sql_log_bin)",
        ),
        ("SET sql_log_bin=1, last_insert_id=5", "-SourceSetting(sql_log_bin) | InsertId"),
        (
            "/*!40101 SET @old=@@time_zone, time_zone='UTC' */",
            "Variable(old) | time_zone: time_zone='UTC'",
        ),
        ("SET a=1 /*!999999 , b=2 */", "Runs(Unreadable)"),
        ("SET a=1; SELECT 1; SET b=2", "a: a=1 | b: b=2"),
        ("SET sql_mode=''; SELECT '\\''", "sql_mode: sql_mode='' | Runs(Unreadable)"),
        ("SET STATEMENT max_statement_time=1 FOR SET a=1", "a: a=1"),
        ("SET STATEMENT max_statement_time=1 FOR DELETE FROM t", "Transaction"),
    ]);
}

#[test]
fn lock_names_are_kept_if_they_can_be_repeated() {
    check(&[
        ("SELECT GET_LOCK('a\\\\', 1)", "GetLock(_utf8mb4 x'615c')"),
        ("DO ?, RELEASE_LOCK(CONCAT(?, 1))", "ReleaseLock(Some(CONCAT(_utf8mb4 x'70',1)))"),
        ("SELECT GET_LOCK(?, 1)", "+UnknownLocks"),
        ("SELECT GET_LOCK(name, 1) FROM t", "Transaction | +UnknownLocks"),
        ("SELECT GET_LOCK(UUID(), 1)", "+UnknownLocks"),
        ("SELECT /*!999999 1, */ GET_LOCK('a', 1)", "Runs(Unreadable) | +UnknownLocks"),
        ("SELECT RELEASE_ALL_LOCKS() AS n", "ReleaseLock(None) | -UnknownLocks | -RoutineLocks"),
        ("SELECT RELEASE_ALL_LOCKS() FROM t", "Transaction | ReleaseLock(None)"),
    ]);
}

#[test]
fn statements_create_and_end_state() {
    check(&[
        ("CREATE TEMPORARY TABLE IF NOT EXISTS `t` LIKE u", "Transaction | +d.t"),
        ("USE e; CREATE TEMPORARY TABLE t (a INT)", "Transaction | +e.t"),
        ("USE `a``b`; CREATE TEMPORARY TABLE t (a INT)", "Transaction | +Unknown"),
        ("DROP TABLE IF EXISTS t, e.u", "Transaction | -d.t | -e.u"),
        ("DROP TEMPORARY TABLE t", "Transaction | DropTemporary | -d.t"),
        ("DROP TEMPORARY TABLE IF EXISTS t", "Transaction | -d.t"),
        ("DROP TABLE t /*!999999 2 */", "Transaction | Runs(Unreadable)"),
        ("RENAME TABLE t TO u, u TO e.v", "d.t>d.u | d.u>e.v"),
        ("ALTER TABLE t RENAME COLUMN a TO b, RENAME u", "Transaction | d.t>d.u"),
        ("LOCK TABLES t READ; BEGIN", "+TableLocks | -TableLocks"),
        ("FLUSH TABLES WITH READ LOCK; UNLOCK TABLES", "+ReadLock | -TableLocks | -ReadLock"),
        ("LOCK INSTANCE FOR BACKUP; UNLOCK INSTANCE", "+BackupLock | -BackupLock"),
        ("HANDLER d.t OPEN AS h; HANDLER h READ FIRST; HANDLER h CLOSE", "+handler h | -handler h"),
        ("PREPARE S FROM 'SELECT 1'", "Prepare { name: s, plain: true }"),
        ("PREPARE s FROM 'SELECT @a := 1'", "Prepare { name: s, plain: false }"),
        (
            "PREPARE s FROM @sql; DROP PREPARE s",
            "Prepare { name: s, plain: false } | Transaction | -Prepared(s)",
        ),
        ("XA START 'a'; XA END 'a'; XA ROLLBACK 'a'", "+Xa | -Xa"),
        ("SELECT 1 INTO @a", "Variable(a)"),
        ("CALL p(@out)", "Variable(out) | Runs(Procedure)"),
        ("SELECT f()", "Runs(Function)"),
        ("CREATE PROCEDURE p() BEGIN DO 1; LOCK TABLES t READ; END", "Transaction"),
    ]);
}

#[test]
fn only_what_the_server_counts_is_counted() {
    let sql = "SET a=1, b=2; SET ROLE r; CREATE TABLE t (a INT); CREATE TEMPORARY TABLE t (a INT)";
    let counts = |sets, tables| Counts { sets, tables, ..Counts::default() };
    assert_eq!(read(sql, Flavor::Mysql).counts, counts(1, 2));
    assert_eq!(read(sql, Flavor::Mariadb).counts, counts(2, 1));
}
