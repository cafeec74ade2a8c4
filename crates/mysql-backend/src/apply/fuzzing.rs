//! Runs everything that reads the text of a logged statement, for the fuzzer.

use plimsoll_mysql::binlog::{QueryCharset, StatusVars};
use plimsoll_mysql::changes::credentials;
use plimsoll_mysql::lexer::Lexer;
use plimsoll_mysql::server::Flavor;

use super::ddl::rewrite::Rewrite;
use super::ddl::{first_release, own_schema, scope, single_statement};
use super::sql::statement::Statement;

/// For the fuzzer: reads and rewrites any text as a logged statement. `bits` choose the session.
pub fn fuzz_statement(bits: u8, sql: &[u8]) {
    let bit = |at: u8| u64::from(bits >> at & 1);
    let flavor = if bit(0) == 0 { Flavor::Mariadb } else { Flavor::Mysql };
    // utf8mb4, latin1, sjis and gbk.
    let client = [45, 8, 13, 28][usize::from(bits >> 3 & 3)];
    let session = StatusVars {
        sql_mode: Some(bit(1) << 2 | bit(2) << 20 | bit(5) << 10),
        charset: Some(QueryCharset { client, connection: client, server: client }),
        ..StatusVars::default()
    };
    super::statements::fuzz_text(sql, &session, flavor);
    let _ = single_statement::check_dml(sql, &session, flavor);
    let statement = Statement::new(sql, &session, flavor);
    let _ = (statement.object_text(), statement.granted(), statement.names().count());
    let _ = (
        statement.concerns(|_, _| false),
        statement.tables("d"),
        statement.database("d"),
        statement.model(),
    );
    let _ = (scope::Scope::of(&statement, b"d"), scope::may_leave_no_trace(&statement));
    let text = String::from_utf8_lossy(sql);
    credentials::hide_with(&text, Lexer::in_session(text.as_bytes(), &session, flavor));
    let _ = first_release::names(sql);
    let _ = own_schema::substitute(&statement, b"plimsoll");
    let _ = own_schema::renames_own_table(&statement, b"plimsoll");
    let (invoker, missing_database) = (Some(b"u@h".to_vec()), Some(b"d".to_vec()));
    Rewrite { invoker, missing_database, if_exists: true }.apply(&statement);
    let unchanged = Rewrite::default().apply(&statement) == sql;
    assert!(unchanged || statement.verb > 0, "only SET STATEMENT is always removed");
}
