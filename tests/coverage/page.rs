//! `docs/reference/coverage.md`.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::PathBuf;

use super::case::Outcome;
use super::columns::COLUMNS;
use super::events::{Fate, ROWS};
use super::{TOPICS, cases};
use crate::support::Flavor;

const HEAD: &str = "# Binlog event and column type coverage

Every event in the source's binlog is applied, is passed through, or stops replication with its position and the reason.
None is skipped silently ([I9](../internals/invariants.md#i9-no-silent-skip)).

This page is generated from the test cases in `tests/coverage/`, which run on real servers. Each case writes to a source,
checks that the binlog has the expected event and column types, and compares each replica with the source, row by row and
with `CHECKSUM TABLE`. To regenerate the page, run `PLIMSOLL_COVERAGE=write cargo test coverage`.

| Outcome | Meaning |
|---|---|
| applied | Replicas reproduce it exactly |
| passed through | It is stored unchanged in the log and available to the log's readers. Replicas do not need it |
| checked | It controls the stream and changes no data. Its content and checksum are verified |
| stops | Replicas stop before it, with this code (`plimsoll explain CODE`) or server error in their alarm. COMMITs on the source continue |
| stops the stream | The source's agent stops with an alarm, and COMMITs wait |
| – | This flavor does not write it |
| refused | No supported server writes it. The stream or the replicas would stop with its position and name |

Session settings are read from the session's events, never from global variables.
";

const KNOWN: &str = "
## Known differences

These come from the servers and also affect native replication.

- MySQL 9.7.4: `REPLACE` of a row referenced with `ON DELETE CASCADE` keeps the child rows on the source, but replicas
  delete them. This was observed with the default `innodb_native_foreign_keys=OFF`.
- MariaDB 10.11 does not log a `GRANT` that fails for one of several accounts, although it took effect for the earlier
  ones. The partial effect of a failed `DROP USER` or `DROP TABLE` is logged and applied.
- MariaDB does not log foreign key cascades. Each replica performs them itself.
- `CHECKSUM TABLE` differs between servers with the same rows if the table has a VIRTUAL column (MariaDB 10.11) or a
  functional index (MySQL 9.7).
- Changes that are not in the binlog are not replicated: temporary tables in row format, `SET GLOBAL`, `INSTALL PLUGIN`,
  `sql_log_bin=0`.
";

const VERSIONS: &str = "tests/coverage/ran_on.txt";
const PAGE: &str = "docs/reference/coverage.md";

fn project(file: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join(file)
}

/// Notes the version that the cases have run on. Says so where the page does not name it.
pub fn ran_on(flavor: Flavor, version: &str) -> anyhow::Result<()> {
    let line = format!("{flavor} {version}");
    let text = std::fs::read_to_string(project(VERSIONS)).unwrap_or_default();
    if text.lines().any(|known| known == line) {
        return Ok(());
    }
    if !super::writes() {
        println!(
            "{VERSIONS} does not name {line} yet: PLIMSOLL_COVERAGE=write cargo test coverage"
        );
        return Ok(());
    }
    let lines: BTreeSet<&str> = text.lines().chain([line.as_str()]).collect();
    let text: String = lines.iter().map(|line| format!("{line}\n")).collect();
    Ok(std::fs::write(project(VERSIONS), text)?)
}

fn versions(flavor: Flavor) -> String {
    let text = std::fs::read_to_string(project(VERSIONS)).unwrap_or_default();
    let own = format!("{flavor} ");
    text.lines().filter_map(|line| line.strip_prefix(&own)).collect::<Vec<_>>().join(", ")
}

fn word(fate: Fate, foreign: bool) -> String {
    match fate {
        Fate::Applied => "applied".to_owned(),
        Fate::Whole => "passed through".to_owned(),
        Fate::Checked => "checked".to_owned(),
        Fate::Stops(alarm) => format!("stops: {alarm}"),
        Fate::Never if foreign => "refused".to_owned(),
        Fate::Never => "–".to_owned(),
    }
}

fn shown_by(names: impl Fn(&super::Case) -> bool, elsewhere: &str) -> String {
    let found: BTreeSet<&str> =
        cases().filter(|case| names(case)).map(|case| case.name.trim()).collect();
    let mut found: Vec<String> = found.iter().map(|name| (*name).to_owned()).collect();
    if !elsewhere.is_empty() {
        found.push(format!("`{elsewhere}`"));
    }
    // A common one is named by many.
    found.truncate(2);
    found.join("; ")
}

fn render() -> String {
    let (mariadb, mysql) = (versions(Flavor::Mariadb), versions(Flavor::Mysql));
    let columns = format!("MariaDB {mariadb} | MySQL {mysql}");
    let mut page = String::from(HEAD);
    let mut line = |text: String| writeln!(page, "{text}").expect("a String");
    line(format!(
        "\n## Event types\n\n| event | number | {columns} | tested by |\n|---|---|---|---|---|"
    ));
    for row in ROWS {
        let foreign = row.elsewhere == "refused_by_name";
        let shown = shown_by(|case| case.events.contains(&row.kind), row.elsewhere);
        line(format!(
            "| {} | {} | {} | {} | {shown} |",
            row.kind.name().unwrap_or_default(),
            row.kind.0,
            word(row.mariadb, foreign),
            word(row.mysql, foreign),
        ));
    }
    line(
        "\nAn event of any other type stops the stream, unless it is flagged as ignorable. An ignorable event \
         is skipped between transactions, and stops the replicas inside a transaction."
            .to_owned(),
    );
    line(format!(
        "\n## Column types\n\n| type | code | {columns} | tested by |\n|---|---|---|---|---|"
    ));
    for column in COLUMNS {
        let shown = shown_by(|case| case.columns.contains(&column.code), "");
        let word = |applied| if applied { "applied" } else { "–" };
        let shown = if shown.is_empty() { column.remark.to_owned() } else { shown };
        let (mariadb, mysql) = (word(column.mariadb), word(column.mysql));
        line(format!("| {} | {} | {mariadb} | {mysql} | {shown} |", column.name, column.code));
    }
    for (topic, cases) in TOPICS {
        line(format!("\n## {topic}\n\n| case | servers | outcome | note |\n|---|---|---|---|"));
        for case in *cases {
            let on: Vec<&str> = case.on.iter().map(|flavor| name_of(*flavor)).collect();
            let outcome = match case.outcome {
                Outcome::Applied => "applied".to_owned(),
                Outcome::Stops(alarm) => format!("stops: {alarm}"),
            };
            let name = case.name.trim();
            line(format!("| {name} | {} | {outcome} | {} |", on.join(", "), case.remark));
        }
    }
    page + KNOWN
}

fn name_of(flavor: Flavor) -> &'static str {
    match flavor {
        Flavor::Mariadb => "MariaDB",
        Flavor::Mysql => "MySQL",
    }
}

#[test]
fn the_page_is_the_table() {
    let rendered = render();
    if super::writes() {
        std::fs::write(project(PAGE), &rendered).expect("the page can be written");
    }
    let page = std::fs::read_to_string(project(PAGE)).unwrap_or_default();
    assert!(
        page == rendered,
        "{PAGE} is not what the table says: PLIMSOLL_COVERAGE=write cargo test coverage"
    );
}
