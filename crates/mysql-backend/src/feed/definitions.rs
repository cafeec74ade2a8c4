//! What a binlog leaves open and the member's own server knows: declared columns, and stored programs.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use plimsoll_mysql::changes::{DeclaredColumns, Table, may_set_savepoint};
use plimsoll_mysql::server::{Row, quote, text};

/// The kind and body of each stored program that may set a savepoint, itself or through a procedure.
const PROGRAMS: &str = "SELECT * FROM (SELECT ROUTINE_TYPE AS kind,ROUTINE_DEFINITION AS body \
    FROM information_schema.ROUTINES UNION ALL SELECT 'TRIGGER',ACTION_STATEMENT \
    FROM information_schema.TRIGGERS) programs \
    WHERE UPPER(body) LIKE '%SAVEPOINT%' OR UPPER(body) LIKE '%CALL%'";

/// A server that did not answer is not asked again for this long, since each attempt may wait for a timeout.
const RETRY_AFTER: Duration = Duration::from_secs(60);

type Query = dyn Fn(&str) -> Option<Vec<Row>> + Send + Sync;

/// One feed's view of the server's definitions. The default has no server, and knows nothing.
#[derive(Default)]
pub struct Definitions {
    query: Option<Box<Query>>,
    /// Results by their query, since the last DDL.
    results: Mutex<HashMap<String, Arc<[Row]>>>,
    failed_at: Mutex<Option<Instant>>,
}

impl fmt::Debug for Definitions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Definitions")
    }
}

impl Definitions {
    /// `query` runs a SELECT on the feed's thread, and returns `None` if the server does not answer.
    pub fn new(query: impl Fn(&str) -> Option<Vec<Row>> + Send + Sync + 'static) -> Definitions {
        Definitions { query: Some(Box::new(query)), ..Definitions::default() }
    }

    /// Called at each DDL.
    pub(super) fn forget(&self) {
        self.results().clear();
    }

    /// Whether a trigger or stored function may set this savepoint.
    pub(super) fn has_nested_savepoint(&self, key: &str) -> bool {
        let programs = self.rows(PROGRAMS);
        let is_nested = |program: &Row| matches!(&*text(program, 0), "TRIGGER" | "FUNCTION");
        // A procedure shares the savepoints of its caller.
        let has_call = |program: &Row| {
            let body = text(program, 1);
            body.split(|it: char| !it.is_alphanumeric()).any(|it| it.eq_ignore_ascii_case("CALL"))
        };
        let calls = programs.iter().any(|program| is_nested(program) && has_call(program));
        let mut nested = programs.iter().filter(|program| calls || is_nested(program));
        nested.any(|program| may_set_savepoint(&text(program, 1), key))
    }

    fn results(&self) -> MutexGuard<'_, HashMap<String, Arc<[Row]>>> {
        self.results.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn rows(&self, sql: &str) -> Arc<[Row]> {
        if let Some(rows) = self.results().get(sql) {
            return Arc::clone(rows);
        }
        let mut failed_at = self.failed_at.lock().unwrap_or_else(PoisonError::into_inner);
        if failed_at.is_some_and(|at| at.elapsed() < RETRY_AFTER) {
            return Arc::default();
        }
        let Some(rows) = self.query.as_ref().and_then(|query| query(sql)) else {
            *failed_at = Some(Instant::now());
            return Arc::default();
        };
        Arc::clone(self.results().entry(sql.to_owned()).or_insert(rows.into()))
    }
}

impl DeclaredColumns for Definitions {
    fn is_declared(&self, table: &Table, column: &str) -> bool {
        let (schema, name) = (quote(&table.database), quote(&table.name));
        let sql = format!(
            "SELECT COLUMN_NAME FROM information_schema.COLUMNS WHERE TABLE_SCHEMA={schema} AND \
             TABLE_NAME={name} AND COLUMN_NAME LIKE 'DB_ROW_HASH_%'"
        );
        self.rows(&sql).iter().any(|row| text(row, 0) == column)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finds(programs: &[[&str; 2]]) -> bool {
        let row = |program: &[&str; 2]| program.iter().map(|it| Some((*it).into())).collect();
        let rows: Vec<Row> = programs.iter().map(row).collect();
        Definitions::new(move |_| Some(rows.clone())).has_nested_savepoint("A")
    }

    #[test]
    fn a_server_that_is_down_is_not_asked_for_each_transaction() {
        let asked = Arc::new(Mutex::new(0));
        let counter = Arc::clone(&asked);
        let definitions = Definitions::new(move |_| {
            *counter.lock().unwrap() += 1;
            None
        });
        assert!(!definitions.has_nested_savepoint("A") && !definitions.has_nested_savepoint("B"));
        assert_eq!(*asked.lock().unwrap(), 1);
    }

    #[test]
    fn a_procedure_counts_only_if_a_trigger_or_function_may_call_it() {
        let procedure = ["PROCEDURE", "BEGIN SAVEPOINT a; CALL q(); END"];
        assert!(finds(&[["FUNCTION", procedure[1]]]));
        assert!(finds(&[procedure, ["TRIGGER", "call p()"]]));
        assert!(!finds(&[procedure, ["TRIGGER", "SET @caller = 1"]]));
        assert!(!finds(&[["TRIGGER", "SAVEPOINT b"]]));
    }
}
