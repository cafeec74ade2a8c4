//! Types by the source's type, replaced values, and case-insensitive search.

use super::script;
use crate::support::operator::subcommand;
use crate::support::postgres::{Role, expect};
use crate::support::{Flavor, Playground, Result, on_both_flavors, verify};

on_both_flavors!(options_apply_to_the_log_and_to_copies);

const CASES: &str = r#"
== Django's types
CREATE TABLE t (id CHAR(32) PRIMARY KEY, active BOOL, level TINYINT, code CHAR(2), data JSON, at DATETIME, kept TINYINT(1))
INSERT INTO t VALUES ('0f8fad5bd9cb469fa16570867728950e', TRUE, 5, 'de', '{"a": [1]}', '2024-01-02 03:04:05', 2)
ALTER TABLE t ADD staff BOOL DEFAULT 0 NOT NULL, MODIFY at DATETIME(6)
? SELECT id, level, code, data -> 'a', at, kept FROM t WHERE active AND NOT staff
= 0f8fad5b-d9cb-469f-a165-70867728950e|5|de|[1]|2024-01-02 03:04:05+00|2

== Replaced values
SET sql_mode = 'ALLOW_INVALID_DATES'
CREATE TABLE t (body TEXT, data JSON, born DATE)
INSERT INTO t VALUES ('a\0b', '["\\u0000", "\\\\u0000"]', '2020-02-31'), ('c\0', '1', '2020-02-29')
DELETE FROM t WHERE born = '2020-02-29'
? SELECT replace(body, chr(65533), '?'), data ->> 0 = chr(65533), data ->> 1, born FROM t
= a?b|t|\u0000|-infinity

== Case-insensitive search, and the order of bytes
CREATE TABLE t (name VARCHAR(9) COLLATE utf8mb4_bin PRIMARY KEY)
INSERT INTO t VALUES ('Émile'), ('émile'), ('Zoe'), ('ann'), ('ЖУК')
? SELECT count(*) FILTER (WHERE name ILIKE 'ém%'), count(*) FILTER (WHERE lower(name) = 'жук'), string_agg(name, ' ' ORDER BY name) FROM t
= 2|1|Zoe ann Émile émile ЖУК
"#;
const OPTIONS: [&str; 3] = [
    "unfit_values = 'replace'",
    "source_types = { 'TINYINT(1)' = 'boolean', 'char(32)' = 'uuid', json = 'jsonb', datetime = 'timestamptz' }",
    "types = { '*.t.kept' = 'smallint' }",
];

async fn options_apply_to_the_log_and_to_copies(flavor: Flavor) -> Result<()> {
    let arguments = OPTIONS.map(|option| ["--postgres-agent-option", option]).concat();
    let play = Playground::start_with_postgres(flavor, &arguments).await?;
    let (cases, mut failures) =
        (script::cases(CASES, "o", &play.source()?, flavor).await?, Vec::new());
    script::follow(&play, &cases, &mut failures).await?;
    let owner = play.pg1().connect(Role::Owner).await?;
    let recorded = "SELECT source_column, count FROM plimsoll.replacements ORDER BY 1";
    expect(&owner, recorded, &["body|2", "born|1", "data|1"]).await?;
    verify::equal(&play).await?;
    subcommand(&play, &["member", "rebuild", "pg1", "--yes"]).await?;
    for case in &cases {
        case.read(play.pg1(), &mut failures).await?;
    }
    expect(&owner, recorded, &["body|3", "born|2", "data|2"]).await?;
    script::finish(play, &failures).await
}
