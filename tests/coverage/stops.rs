//! What cannot be applied: every replica stops with its reason, and nothing is skipped.

use super::case::{BOTH, Case};

const STATEMENT: &str = "PLM503";

pub const CASES: &[Case] = &[
    Case::stops(
        "LOAD DATA in statement format that fails halfway on MyISAM",
        BOTH,
        STATEMENT,
        &[
            "CREATE TABLE m (a INT PRIMARY KEY) ENGINE=MyISAM",
            "SELECT 1 UNION ALL SELECT 1 UNION ALL SELECT 2 INTO OUTFILE '../plimsoll_halfway.txt'",
            "SET SESSION binlog_format = 'STATEMENT'",
            "-- fails 1062: LOAD DATA INFILE '../plimsoll_halfway.txt' INTO TABLE m",
        ],
    )
    .remark("copy the table from the source, then skip the transaction"),
    Case::stops(
        "A statement whose trigger has a definer that is subject to read_only",
        BOTH,
        STATEMENT,
        &[
            "CREATE USER c_definer",
            "GRANT SELECT, INSERT, TRIGGER ON *.* TO c_definer",
            "CREATE TABLE t (a INT)",
            "CREATE TABLE l (a INT)",
            "CREATE DEFINER = c_definer TRIGGER g AFTER INSERT ON t FOR EACH ROW INSERT INTO l VALUES (1)",
            "SET SESSION binlog_format = 'STATEMENT'",
            "INSERT INTO t VALUES (1)",
        ],
    )
    .remark("see [statement format](capture.md#statement-format)"),
];
