//! Every type, character set, kind of name and kind of key arrives unchanged, by the initial copy and by the log.

use mysql_async::prelude::Queryable;

use super::script;
use crate::support::playground::Server;
use crate::support::postgres::{Role, expect};
use crate::support::{Context, Flavor, Playground, Result, Signal, on_both_flavors, operator, sql};

on_both_flavors! { #[long_on_mysql] values_arrive_unchanged_by_copy_and_by_log }

/// Characters outside ASCII, and the character sets that have them.
const SAMPLES: &[(&str, &[&str])] = &[
    ("a~", &["ascii"]),
    ("Աբ", &["armscii8"]),
    ("中文", &["big5", "gb2312", "gbk"]),
    ("łř", &["cp1250", "cp852", "latin2", "macce"]),
    ("Жя", &["cp1251", "cp866", "koi8r"]),
    ("عر", &["cp1256"]),
    ("āž", &["cp1257", "latin7"]),
    ("éñ", &["cp850", "dec8", "hp8", "macroman"]),
    ("テソ", &["cp932", "eucjpms", "sjis", "ujis"]),
    ("한글", &["euckr"]),
    ("აბ", &["geostd8"]),
    ("Ωλ", &["greek"]),
    ("אב", &["hebrew"]),
    ("čř", &["keybcs2"]),
    ("їє", &["koi8u"]),
    ("é€", &["latin1"]),
    ("ğş", &["latin5"]),
    ("åÄ", &["swe7"]),
    ("กข", &["tis620"]),
    ("é中", &["ucs2", "utf8", "utf8mb3"]),
    ("中🚢", &["gb18030", "utf16", "utf16le", "utf32", "utf8mb4"]),
];

async fn values_arrive_unchanged_by_copy_and_by_log(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with_postgres(flavor, &["--bare"]).await?;
    let (source, pg) = (play.server("s1")?, play.pg1());
    let text = format!("{}\n{}", include_str!("values.txt"), character_sets(&source).await?);
    let mut failures = Vec::new();

    let copied = script::cases(&text, "copied", &source, flavor).await?;
    for case in &copied {
        script::note(&mut failures, "before the copy", Box::pin(case.write(&source)).await);
    }
    operator::start(&play, &["coordinator-1", "s1-agent", "pg1-agent"]).await?;
    pg.caught_up().await.context("the initial copy")?;
    for case in &copied {
        case.read(pg, &mut failures).await?;
    }

    let logged = script::cases(&text, "logged", &source, flavor).await?;
    script::follow(&play, &logged, &mut failures).await?;
    let outcome = Box::pin(prepared_across_a_restart(&play)).await;
    script::note(&mut failures, "XA prepared across a restart of the agent", outcome);
    script::finish(play, &failures).await
}

/// A case with a table for all character sets of the server, and a query for each.
async fn character_sets(source: &Server) -> Result<String> {
    let query = "SELECT character_set_name FROM information_schema.character_sets \
                 WHERE character_set_name <> 'binary'";
    let (mut columns, mut values, mut checks) = (Vec::new(), Vec::new(), Vec::new());
    for name in sql::rows::<String>(source, query).await? {
        let found = SAMPLES.iter().find(|(_, names)| names.contains(&name.as_str()));
        let (sample, _) = found.with_context(|| format!("no sample for {name}"))?;
        columns.push(format!(
            "c_{name} CHAR(4) CHARACTER SET {name}, v_{name} VARCHAR(4) CHARACTER SET {name}"
        ));
        values.push(format!("'{sample}', 'x{sample} '"));
        checks.push(format!("? SELECT v_{name}, c_{name} FROM t\n= x{sample} |{sample}"));
    }
    let (columns, values, checks) = (columns.join(", "), values.join(", "), checks.join("\n"));
    Ok(format!(
        "== Character sets\nCREATE TABLE t (id INT, {columns})\n\
         INSERT INTO t VALUES (1, {values}), (2, {values})\n\
         UPDATE t SET id = 3 WHERE id = 1\nDELETE FROM t WHERE id = 2\n{checks}\n"
    ))
}

async fn prepared_across_a_restart(play: &Playground) -> Result<()> {
    let (source, pg) = (play.source()?, play.pg1());
    sql::run(&source, &["CREATE DATABASE x", "CREATE TABLE x.t (id INT PRIMARY KEY)"]).await?;
    let mut sessions = Vec::new();
    for (id, end) in [(1, "COMMIT"), (2, "ROLLBACK")] {
        let mut conn = sql::connect(&source).await?;
        conn.query_drop(format!("XA START 'x{id}'")).await?;
        conn.query_drop(format!("INSERT INTO x.t VALUES ({id})")).await?;
        conn.query_drop(format!("XA END 'x{id}'")).await?;
        conn.query_drop(format!("XA PREPARE 'x{id}'")).await?;
        sessions.push((conn, format!("XA {end} 'x{id}'")));
    }
    // The checkpoint moves past the prepared transactions.
    sql::run(&source, &["INSERT INTO x.t VALUES (3)"]).await?;
    pg.caught_up().await?;
    play.signal("pg1-agent", Signal::Kill).await?;
    play.restart("pg1-agent").await?;
    pg.caught_up().await?;
    let reader = pg.connect(Role::Reader).await?;
    expect(&reader, "SELECT id FROM x.t", &["3"]).await?;
    for (mut conn, end) in sessions {
        conn.query_drop(end).await?;
        conn.disconnect().await?;
    }
    pg.caught_up().await?;
    expect(&reader, "SELECT id FROM x.t ORDER BY id", &["1", "3"]).await
}
