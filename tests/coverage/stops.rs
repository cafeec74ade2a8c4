//! What cannot be applied: every replica stops with its reason, and nothing is skipped.

use super::case::{BOTH, Case};

const STATEMENT: &str = "PLM503";

pub const CASES: &[Case] = &[
    Case::stops(
        "A statement whose trigger has a role as its definer",
        BOTH,
        STATEMENT,
        &[
            "CREATE ROLE c_definer",
            "CREATE USER c_member",
            "GRANT c_definer TO c_member",
            "GRANT SELECT, INSERT, TRIGGER ON *.* TO c_definer",
            "CREATE TABLE t (a INT)",
            "CREATE TABLE l (a INT)",
            "CREATE DEFINER = c_definer TRIGGER g AFTER INSERT ON t FOR EACH ROW INSERT INTO l VALUES (1)",
            "SET SESSION binlog_format = 'STATEMENT'",
            "INSERT INTO t VALUES (1)",
        ],
    )
    .remark("see [statement format](../engines/mysql.md#statement-format)"),
];
