//! Two clusters replicate into one PostgreSQL database.

use super::{Hold, MANUAL, list};
use crate::support::operator::{self, SOON, subcommand};
use crate::support::postgres::Role;
use crate::support::{Context, Flavor, Playground, Result, ensure, http, on_one_flavor, sql, wait};

on_one_flavor!(mariadb, Mariadb, each_cluster_has_its_own_schemas);

async fn each_cluster_has_its_own_schemas(flavor: Flavor) -> Result<()> {
    let (eu, us) = (start(flavor, "eu_", 1).await?, start(flavor, "us_", 2).await?);
    share_one_database(&eu, &us).await?;

    let mut recipes =
        MANUAL.split("```sql\n").skip(1).filter_map(|block| block.split("```").next());
    let (view, read) = recipes.next().zip(recipes.next()).context("the manual has no SQL")?;
    let owner = eu.pg1().connect(Role::Owner).await?;
    owner.batch_execute(view).await?;
    let both = [&eu, &us];
    let mut header = "b".to_owned();
    for play in both {
        let statements = [
            "ALTER TABLE shop.orders ADD note TEXT",
            "RENAME TABLE shop.orders TO shop.o",
            "RENAME TABLE shop.o TO shop.orders",
            "INSERT INTO shop.orders (id, item) VALUES (3, 'new')",
        ];
        sql::run(&play.source()?, &statements).await?;
        header = format!("{header}.{}", http::token(&play.source()?.agent.http).await?);
    }
    let all = async || {
        crate::support::postgres::rows(&owner, "SELECT shard || id FROM public.orders ORDER BY 1")
            .await
    };
    for call in read.lines().filter(|line| line.starts_with("CALL")) {
        wait::until(call, SOON, async || Ok(owner.execute(call, &[&header]).await?)).await?;
    }
    ensure!(all().await? == ["eu1", "eu3", "us2", "us3"], "{:?}", all().await);

    Box::pin(a_new_type_waits_for_all_shards(&owner, both)).await?;

    // Both copy at once, and neither ends the other's session or drops its tables.
    tokio::try_join!(
        subcommand(&eu, &["member", "rebuild", "pg1", "--yes"]),
        subcommand(&us, &["member", "rebuild", "pg1", "--yes"])
    )?;
    tokio::try_join!(eu.pg1().caught_up(), us.pg1().caught_up())?;
    let hold = wait::until("a hold", SOON, async || {
        Hold::start(&list(&both)?, &["--replicas", "pg1"]).await
    })
    .await?;
    for play in both {
        sql::run(&play.source()?, &["DELETE FROM shop.orders WHERE id = 3"]).await?;
    }
    only_the_listed_cluster_is_waited_for(&owner, &us).await?;
    ensure!(all().await?.len() == 4);
    hold.end().await?;
    for play in both {
        play.pg1().caught_up().await?;
        subcommand(play, &["verify"]).await?;
    }
    let file = us.dir().join("remaining.sql").display().to_string();
    subcommand(&us, &["detach", "pg1", "--yes", "--sql-file", &file]).await?;
    sql::run(&eu.source()?, &["DELETE FROM shop.orders"]).await?;
    eu.pg1().caught_up().await?;
    ensure!(all().await? == ["us2"], "{:?}", all().await);
    tokio::try_join!(eu.end(), us.end()).map(drop)
}

/// The view fits the first type in one shard alone, and the others only in both.
async fn a_new_type_waits_for_all_shards(
    owner: &tokio_postgres::Client,
    both: [&Playground; 2],
) -> Result<()> {
    for (change, expected) in [("BIGINT", "bigint"), ("VARCHAR(36)", "text"), ("INT", "integer")] {
        let alter = format!("ALTER TABLE shop.orders MODIFY id {change}");
        sql::run(&both[0].source()?, &[&alter]).await?;
        if change != "BIGINT" {
            both[0].pg1().alarm("view public.orders does not fit").await?;
            ensure!(owner.query("SELECT FROM public.orders", &[]).await?.len() == 4);
        }
        sql::run(&both[1].source()?, &[&alter]).await?;
        tokio::try_join!(both[0].pg1().caught_up(), both[1].pg1().caught_up())?;
        let types = "SELECT pg_typeof(id)::text FROM public.orders";
        let found = crate::support::postgres::rows(owner, types).await?;
        ensure!(found == [expected; 4], "{change}: {found:?}");
    }
    Ok(())
}

/// The second agent moves to the first one's database, at first without a prefix of its own.
async fn share_one_database(eu: &Playground, us: &Playground) -> Result<()> {
    let password = std::fs::read_to_string(eu.dir().join("conf/password"))?;
    std::fs::write(us.dir().join("conf/password"), password)?;
    let port = |play: &Playground| {
        Ok::<_, anyhow::Error>(format!("port = {}", play.postgres("pg1")?.port))
    };
    operator::edit(us, "pg1-agent", &port(us)?, &port(eu)?)?;
    us.pg1().reconfigure("\"us_\"", "\"eu_\"").await?;
    us.pg1().alarm("schema_prefix").await?;
    us.pg1().reconfigure("\"eu_\"", "\"us_\"").await?;
    tokio::try_join!(eu.pg1().caught_up(), us.pg1().caught_up())?;
    Ok(())
}

/// `us` has a write that its held replica lacks.
async fn only_the_listed_cluster_is_waited_for(
    owner: &tokio_postgres::Client,
    us: &Playground,
) -> Result<()> {
    let token = http::token(&us.source()?.agent.http).await?;
    ensure!(owner.execute("CALL us_plimsoll.wait_for($1, '300 ms')", &[&token]).await.is_err());
    ensure!(
        owner.execute("CALL us_plimsoll.wait_if_listed($1, '300 ms')", &[&token]).await.is_err()
    );
    // `eu` is held too, and lacks a write that an incomplete header may stand for.
    for (header, is_complete) in [
        (token.clone(), true),
        (format!("b.{token}"), true),
        (format!("c.{token}"), false),
        (format!("a{}", "_".repeat(27)), false),
    ] {
        ensure!(
            owner
                .execute("CALL eu_plimsoll.wait_if_listed($1, '300 ms')", &[&header])
                .await
                .is_ok()
                == is_complete,
            "{header}"
        );
    }
    Ok(())
}

/// A shard with one order.
async fn start(flavor: Flavor, prefix: &str, id: u32) -> Result<Playground> {
    let option = format!("schema_prefix = \"{prefix}\"");
    let play = Playground::start_with_postgres(
        flavor,
        &["--witnesses", "1", "--postgres-agent-option", &option],
    )
    .await?;
    let table = "CREATE TABLE shop.orders (id INT PRIMARY KEY, item TEXT)";
    let row = format!("INSERT INTO shop.orders VALUES ({id}, 'old')");
    sql::run(&play.source()?, &["CREATE DATABASE shop", table, &row]).await?;
    Ok(play)
}
