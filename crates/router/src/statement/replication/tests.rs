use plimsoll_mysql::server::Flavor;

use super::*;

/// The SQL that runs, or what is refused.
fn outcome(sql: &str) -> Result<String, String> {
    let found = check(sql.as_bytes(), &Facts::new(Flavor::Mariadb), None, Edits::Allowed);
    let mut sql = sql.as_bytes().to_vec();
    found.map_err(|refusal| refusal.what)?.edit(&mut sql);
    Ok(String::from_utf8(sql).unwrap().split_whitespace().collect::<Vec<_>>().join(" "))
}

#[test]
fn data_and_definitions_stay_as_they_are() {
    for sql in [
        "UPDATE t SET server_id = 5, sql_log_bin = 0",
        "INSERT INTO t VALUES ('; SET sql_log_bin=0; RESET MASTER')",
        "SET @sql_log_bin = 0, @a = @@sql_log_bin = 0, @b = 'RESET MASTER', gtid_next = AUTOMATIC",
        "FLUSH TABLES master; FLUSH BINARY LOGS",
        "CREATE PROCEDURE p() BEGIN IF a THEN DO 1; END IF; SET sql_log_bin=0; END",
        "BEGIN NOT ATOMIC DECLARE server_id INT; SET server_id = 1; IF a THEN UPDATE t SET gtid_next=1; END IF; END",
    ] {
        assert_eq!(outcome(sql).as_deref(), Ok(sql));
    }
}

#[test]
fn the_rest_is_edited_or_refused() {
    for (sql, expected) in [
        (
            "SET a=1, @@LOCAL.`sql_log_bin`:=IF(a, 0, 0), b=2",
            Ok("SET a=1, @@LOCAL.`sql_log_bin`:= 1, b=2"),
        ),
        ("/*M!999999\\- a */ SET sql_log_bin=0", Ok("/*M!999999\\- a */ SET sql_log_bin=1")),
        (
            "SET sql_log_bin=0; SET GLOBAL gtid_purged='a'",
            Ok("SET sql_log_bin=1; SET @plimsoll =1"),
        ),
        ("SET GLOBAL gtid_purged='a'", Err("SET gtid_purged")),
        (
            "BEGIN NOT ATOMIC DECLARE sql_log_bin INT; SET sql_log_bin=0; END",
            Err("SET sql_log_bin"),
        ),
        ("BEGIN; SET server_id=1", Err("SET server_id")),
        ("SET STATEMENT a=1 FOR RESET QUERY CACHE, MASTER", Err("RESET MASTER")),
        ("CREATE PROCEDURE p() BEGIN DO 1; END; RESET MASTER", Err("RESET MASTER")),
        ("SET @a=CONCAT('RESET ', 'MASTER'); PREPARE s FROM @a", Err("RESET MASTER")),
    ] {
        assert_eq!(outcome(sql), expected.map(str::to_owned).map_err(str::to_owned));
    }
}
