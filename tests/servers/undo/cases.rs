//! Transactions that need care, conflicts, and what is refused.

use std::fs;

use mysql_async::prelude::Queryable;
use serde_json::json;

use super::Shop;
use crate::support::operator::plimsoll;
use crate::support::playground::Server;
use crate::support::{Context, Flavor, Playground, Result, ensure, sql};

pub const SCHEMA: &str = "\
    CREATE TABLE orders (id INT AUTO_INCREMENT PRIMARY KEY, note VARCHAR(20), code INT UNIQUE, \
     seen TIMESTAMP(6) NULL DEFAULT '2020-01-01 00:00:00' ON UPDATE CURRENT_TIMESTAMP(6)); \
    INSERT INTO orders (id, note, code) VALUES (0, 'zero', 0), (1, 'a', 1), (2, 'b', 2), (3, 'c', 3); \
    CREATE TABLE items (id INT PRIMARY KEY, order_id INT, FOREIGN KEY (order_id) REFERENCES orders (id)); \
    INSERT INTO items VALUES (1, 1); \
    CREATE TABLE names (name VARCHAR(9) PRIMARY KEY, f FLOAT, d DOUBLE, body LONGBLOB, words LONGTEXT, doc JSON); \
    INSERT INTO names (name, f, d) VALUES ('a', 1.2345678, -0e0), ('c', 0, 0); \
    CREATE TABLE heap (n INT, s VARCHAR(9)); \
    INSERT INTO heap VALUES (1, 'a'), (1, 'a'), (1, 'A'), (2, 'a'), (2, 'a '); \
    CREATE TABLE audit (id INT AUTO_INCREMENT PRIMARY KEY, what TEXT); \
    CREATE TABLE watched (id INT PRIMARY KEY, n INT); \
    CREATE TRIGGER w1 BEFORE INSERT ON watched FOR EACH ROW SET NEW.n = NEW.n + 1; \
    CREATE TRIGGER w2 AFTER DELETE ON watched FOR EACH ROW INSERT INTO audit (what) VALUES ('delete'); \
    CREATE TRIGGER w3 AFTER UPDATE ON watched FOR EACH ROW INSERT INTO audit (what) VALUES ('update'); \
    INSERT INTO watched VALUES (1, 1), (2, 2); \
    CREATE TABLE parent (id INT PRIMARY KEY, n INT); \
    CREATE TABLE child (id INT PRIMARY KEY, parent_id INT, \
     CONSTRAINT follows FOREIGN KEY (parent_id) REFERENCES parent (id) ON DELETE CASCADE ON UPDATE CASCADE); \
    INSERT INTO parent VALUES (1, 1), (2, 2); \
    INSERT INTO child VALUES (1, 1), (2, 2)";

const TRIGGERING: &str = "BEGIN; DELETE FROM watched WHERE id = 1; UPDATE watched SET n = 9; \
    INSERT INTO watched VALUES (3, 3); UPDATE orders SET note = 'w'; COMMIT";

pub async fn search(shop: &Shop) -> Result<()> {
    let with_text =
        if shop.flavor == Flavor::Mysql { "SET binlog_rows_query_log_events = 1" } else { "DO 1" };
    let both = "BEGIN; INSERT INTO audit (what) VALUES ('x'), ('y'); DELETE  FROM `audit`; UPDATE heap SET n = n + 5; \
                UPDATE heap SET n = n - 5; COMMIT";
    let gtid = shop.commit(&format!("{with_text}; {both}")).await?;
    let rows =
        |table, op, count| json!({ "database": "shop", "table": table, "op": op, "count": count });
    let counts =
        json!([rows("audit", "insert", 2), rows("audit", "delete", 2), rows("heap", "update", 10)]);
    for options in [
        &["--statement", "delete from audit"][..],
        &["--table", "shop.h*", "--op", "update", "--since", "1d"],
        &["--op", "update", "--since", "2020-01-01", "--until", "2100-01-01", "--table", "shop.*"],
    ] {
        let found = shop.find(options).await?;
        ensure!(found.len() == 1 && found[0]["rows"] == counts, "{options:?}: {found:?}");
        ensure!(found[0]["gtid"] == gtid.as_str(), "{found:?}");
    }
    let ddl = shop.find(&["--table", "shop.audit"]).await?;
    ensure!(ddl[0]["statement"].to_string().contains("CREATE TABLE audit"), "{ddl:?}");
    for options in [
        &["--table", "shop.heap", "--op", "delete"][..],
        &["--table", "shop.heap", "--until", "1h"],
        &["--table", "shop.heap", "--since", "2100-01-01"],
        &["--table", "shop.heap", "--statement", "truncate"],
    ] {
        let none = shop.find(options).await.err().with_context(|| format!("{options:?}"))?;
        ensure!(none.to_string().contains("PLM124"), "{none}");
    }
    let without_text =
        if shop.flavor == Flavor::Mysql { "DO 1" } else { "SET binlog_annotate_row_events = 0" };
    shop.run(&format!("{without_text}; UPDATE parent SET n = 7")).await?;
    let unknown = plimsoll(&["log", "find", &shop.log, "--statement", "update parent"]).await;
    let unknown = unknown.err().context("it has the text")?.to_string();
    ensure!(unknown.contains("without their statement's text"), "{unknown}");
    Ok(())
}

pub async fn rows(shop: &Shop) -> Result<()> {
    let numbers = "SELECT CONCAT(f + 0e0, ' ', ATAN2(d, -1)) FROM shop.names";
    let exact: Vec<String> = sql::rows(&shop.source, numbers).await?;
    for statements in [
        "DELETE FROM orders WHERE id <> 1",
        "UPDATE orders SET note = 'same time', seen = seen",
        // Only this order of steps keeps the unique key.
        "BEGIN; UPDATE orders SET code = 9 WHERE id = 2; UPDATE orders SET code = 2 WHERE id = 3; \
         UPDATE orders SET code = 3, id = 7 WHERE id = 2; DELETE FROM orders WHERE id = 3; \
         INSERT INTO orders (id) VALUES (2), (8); DELETE FROM orders WHERE id = 8; COMMIT",
        "BEGIN; DELETE FROM items; DELETE FROM orders; COMMIT",
        "UPDATE names SET name = 'A', f = 1.2345679, d = 0 WHERE name = 'a'",
        "UPDATE heap SET n = n + 1",
        "DELETE FROM heap WHERE n = 1",
        "INSERT INTO heap VALUES (1, 'a')",
        TRIGGERING,
        "BEGIN; UPDATE parent SET n = 0; INSERT INTO parent VALUES (3, 3); INSERT INTO child VALUES (3, 3); COMMIT",
        "SET foreign_key_checks = 0; DELETE FROM parent",
        "XA START 'x'; DELETE FROM heap; XA END 'x'; XA PREPARE 'x'; XA COMMIT 'x'",
        "CREATE TEMPORARY TABLE own (n INT) ENGINE=MyISAM; BEGIN; DELETE FROM heap; SAVEPOINT s; \
         DELETE FROM names; INSERT INTO own VALUES (1); ROLLBACK TO s; COMMIT",
    ] {
        shop.undoes(statements, &[]).await?;
    }
    ensure!(sql::rows::<String>(&shop.source, numbers).await? == exact);
    shop.undoes("DELETE FROM heap WHERE n = 1 LIMIT 1", &["--allow-duplicates"]).await
}

/// The transaction is logged in several chunks, and each value exceeds the client's packet.
pub async fn large_rows(shop: &Shop) -> Result<()> {
    let long = "body = REPEAT(X'00FF27', 500000), words = REPEAT('é', 700001), doc = JSON_ARRAY(1.5e0, REPEAT('é', 700000))";
    shop.run(&format!(
        "UPDATE names SET {long}; INSERT INTO names (name, body) SELECT 'b', body FROM names LIMIT 1"
    ))
    .await?;
    let before = shop.dump().await?;
    shop.print_from_log(&shop.commit("DELETE FROM names").await?, &[]).await?;
    shop.pipe(&["--max-allowed-packet=1M"]).await?;
    shop.has(&before).await
}

pub async fn conflicts(shop: &Shop) -> Result<()> {
    // The transaction, a later one, and what the script says. Undoing the later one makes way.
    let cases: [(&str, &str, &[&str]); 8] = [
        (
            "UPDATE orders SET note = 'x', seen = seen",
            "BEGIN; UPDATE orders SET note = 'X', seen = seen WHERE id = 1; \
             UPDATE orders SET note = 'x ', seen = seen WHERE id = 0; DELETE FROM orders WHERE id = 3; COMMIT",
            &[
                "id=0 has changed or is gone",
                "id=1 has changed or is gone",
                "id=3 has changed or is gone",
            ],
        ),
        (
            "DELETE FROM orders WHERE id > 1",
            "INSERT INTO orders (id, code) VALUES (9, 2)",
            &["Duplicate entry '2'"],
        ),
        (
            "DELETE FROM heap",
            "INSERT INTO heap VALUES (1, 'A')",
            &["shop.heap: the row n=1, s='A' exists again"],
        ),
        (
            "INSERT INTO parent VALUES (5, 5)",
            "INSERT INTO child VALUES (5, 5)",
            &["id=5 now has children in shop.child"],
        ),
        (
            "DELETE FROM items",
            "DELETE FROM orders WHERE id = 1",
            &["order_id=1 is gone from shop.orders"],
        ),
        (
            TRIGGERING,
            "UPDATE watched SET n = 0",
            &["watched: the row id=2 has", "watched: the row id=3 has"],
        ),
        (
            "UPDATE names SET f = 1",
            "UPDATE names SET f = 1.0000001",
            &["name='a' has changed", "name='c' has changed"],
        ),
        (
            "UPDATE names SET doc = '[1]'",
            "BEGIN; UPDATE names SET doc = NULL; UPDATE names SET doc = '[1.0]'; COMMIT",
            &["name='a' has changed"],
        ),
    ];
    let before = shop.dump().await?;
    for (statements, later, words) in cases {
        let (gtid, later) = (shop.commit(statements).await?, shop.commit(later).await?);
        shop.print_from_log(&gtid, &[]).await?;
        shop.conflicts(words).await.context(statements)?;
        for gtid in [later, gtid] {
            shop.print_from_log(&gtid, &[]).await?;
            shop.pipe(&[]).await.context(statements)?;
        }
    }
    shop.has(&before).await?;
    Box::pin(interruptions(shop)).await?;
    shop.has(&before).await?;
    if shop.flavor == Flavor::Mariadb {
        Box::pin(stored_in_another_zone(shop)).await
    } else {
        Ok(())
    }
}

/// The script's time zone gives another hour.
async fn stored_in_another_zone(shop: &Shop) -> Result<()> {
    shop.run(
        "CREATE TABLE zoned (id INT PRIMARY KEY, at TIMESTAMP NULL, h INT AS (HOUR(at)) STORED); \
              INSERT INTO zoned (id, at) VALUES (1, '2020-01-01 12:00:00')",
    )
    .await?;
    let gtid = shop.commit("DELETE FROM zoned").await?;
    let printed = shop.print_from_log(&gtid, &[]).await;
    let dump = plimsoll(&["log", "dump", &shop.log]).await?;
    if !dump.lines().any(|line| line.contains("delete shop.zoned") && line.contains(r#""h":"#)) {
        ensure!(
            printed.is_err_and(|it| it.to_string().contains("partial row images for shop.zoned"))
        );
        return Ok(());
    }
    printed?;
    shop.conflicts(&["id=1 cannot be stored as it was"]).await?;
    shop.print_from_log(&gtid, &["--format", "binlog"]).await?;
    shop.pipe(&[]).await?;
    ensure!(sql::number(&shop.source, "SELECT h FROM shop.zoned").await? == 12);
    Ok(())
}

/// DDL after the script was printed, errors in its middle, and a script that is cut short.
async fn interruptions(shop: &Shop) -> Result<()> {
    shop.print_from_log(&shop.commit("DELETE FROM orders WHERE id > 1").await?, &[]).await?;
    for (ddl, back, words) in [
        (
            "CREATE TRIGGER o AFTER INSERT ON orders FOR EACH ROW DO 1",
            "DROP TRIGGER o",
            "has triggers",
        ),
        ("ALTER TABLE orders ADD more INT", "ALTER TABLE orders DROP more", "other columns"),
        (
            "CREATE TABLE late (o INT, FOREIGN KEY (o) REFERENCES orders (id))",
            "DROP TABLE late",
            "a foreign key",
        ),
    ] {
        shop.run(ddl).await?;
        shop.conflicts(&[words]).await?;
        shop.run(back).await?;
    }
    let (script, before) = (fs::read_to_string(&shop.script)?, shop.dump().await?);
    let second = script.rfind("INSERT INTO").context("no INSERT")?;
    let (start, rest) = script.split_at(second);
    // As a deadlock does, this ends the transaction and fails the statement.
    fs::write(&shop.script, format!("{start}ROLLBACK;\nWRONG {rest}"))?;
    shop.conflicts(&["WRONG"]).await?;
    for broken in [
        format!("{start}connect;\n{rest}"),
        script[..script.find("EXECUTE").context("no end")?].to_owned(),
    ] {
        fs::write(&shop.script, broken)?;
        // Newer MySQL clients take `connect` only with that option.
        let said = shop
            .pipe(&["--force", "--loose-commands=ON"])
            .await
            .unwrap_or_else(|error| error.to_string());
        ensure!(!said.contains("undone: "), "{said}");
        shop.has(&before).await?;
    }
    fs::write(&shop.script, script)?;
    shop.pipe(&[]).await.map(drop)
}

/// Through the router, at a replica, and with the privileges that the manual names.
pub async fn accounts(shop: &mut Shop, play: &Playground) -> Result<()> {
    let (router, source) = (play.router()?, shop.source.clone());
    shop.via = Server {
        port: router.port,
        user: router.user,
        password: router.password,
        ..source.clone()
    };
    shop.undoes(TRIGGERING, &[]).await.context("through the router")?;
    shop.conflicts(&["has changed or is gone"]).await?;
    shop.via = play.server("s2")?;
    let before = shop.dump().await?;
    shop.print_from_log(&shop.commit("DELETE FROM items").await?, &[]).await?;
    shop.conflicts(&["the server is read-only"]).await?;

    shop.run("CREATE USER app IDENTIFIED BY 'app'; GRANT SELECT, INSERT, UPDATE, DELETE ON shop.* TO app").await?;
    shop.via = Server { user: "app".to_owned(), password: "app".to_owned(), ..source.clone() };
    shop.conflicts(&["GRANT TRIGGER ON `shop`.`items`"]).await?;
    shop.run("GRANT TRIGGER ON `shop`.`items` TO app").await?;
    shop.pipe(&[]).await?;
    shop.run("GRANT TRIGGER ON shop.* TO app").await?;
    let gtid = shop.commit(TRIGGERING).await?;
    shop.print_from_log(&gtid, &["--format", "sql"]).await?;
    shop.conflicts(&["shop.watched has triggers"]).await?;
    shop.print_from_log(&gtid, &[]).await?;
    shop.conflicts(&["Access denied"]).await?;
    let replay = if shop.flavor == Flavor::Mysql {
        "BINLOG_ADMIN, SESSION_VARIABLES_ADMIN"
    } else {
        "BINLOG REPLAY"
    };
    shop.run(&format!("GRANT {replay} ON *.* TO app")).await?;
    shop.pipe(&[]).await?;
    shop.via = source;
    shop.has(&before).await
}

pub async fn refusals(shop: &Shop) -> Result<()> {
    let refuses = async |gtid: &str, words: &str| {
        let said =
            shop.print_from_log(gtid, &[]).await.err().context(words.to_owned())?.to_string();
        ensure!(said.contains("PLM558") && said.contains(words), "no {words:?} in {said}");
        Ok(())
    };
    let mut cases = vec![
        ("CREATE TABLE plain (n INT) ENGINE=MyISAM", "CREATE TABLE plain"),
        ("INSERT INTO plain VALUES (1)", "shop.plain cannot be rolled back: myisam"),
        (
            "SET binlog_row_image = MINIMAL; UPDATE orders SET note = 'm'",
            "partial row images for shop.orders",
        ),
        ("SET binlog_format = STATEMENT; DELETE FROM heap WHERE n = 2", "DELETE FROM heap"),
    ];
    let cascading = ["UPDATE parent SET id = 8 WHERE id = 1", "DELETE FROM parent WHERE id = 2"];
    if shop.flavor == Flavor::Mysql && sql::version(&shop.source).await? >= (9, 6) {
        for statement in cascading {
            shop.undoes(statement, &[]).await?;
        }
    } else {
        cases.extend(cascading.map(|statement| (statement, "foreign key follows of shop.child")));
    }
    if shop.flavor == Flavor::Mariadb {
        let versioned =
            "CREATE TABLE past (n INT) WITH SYSTEM VERSIONING; INSERT INTO past VALUES (1)";
        cases.push((versioned, "SYSTEM VERSIONED"));
    }
    for (statements, words) in cases {
        refuses(&shop.commit(statements).await?, words).await?;
    }
    let gtid = shop.commit("DELETE FROM heap").await?;
    shop.run("CREATE INDEX harmless ON heap (n)").await?;
    shop.print_from_log(&gtid, &[]).await?;
    for ddl in ["ALTER TABLE heap MODIFY n BIGINT", "DROP TABLE heap"] {
        shop.run(ddl).await?;
        refuses(&gtid, "since dropped or renamed shop.heap, or changed its columns").await?;
    }
    let mut conn = sql::connect(&shop.source).await?;
    conn.query_drop("XA START 'y'; DELETE FROM shop.names; XA END 'y'; XA PREPARE 'y'").await?;
    let dump = plimsoll(&["log", "dump", &shop.log, "--heads"]).await?;
    let prepare = dump
        .lines()
        .rfind(|line| line.contains(" xa-prepare "))
        .and_then(|line| line.split_once('@'));
    refuses(&format!("lsn:{}", prepare.context("no XA PREPARE")?.0), "name the XA COMMIT").await?;
    conn.query_drop("XA ROLLBACK 'y'").await?;
    Ok(conn.disconnect().await?)
}
