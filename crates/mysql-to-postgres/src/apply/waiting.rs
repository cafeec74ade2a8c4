//! Lets several tables under one view change their column types, although each is replaced by itself.
//!
//! A UNION of two shards fits neither's new type alone, so each would wait for the other forever. A table that waits
//! therefore has its successor's types in a comment, which every agent in the database sees. If a view fits only with
//! those, the last agent gives them to the waiting tables. These are stale, so no token covers their rows.

use tokio_postgres::Client;

use crate::Error;
use crate::layout::Layout;

/// The comment is on the table's row type, which users leave alone, and which is dropped with the table.
const PREFIX: &str = "plimsoll: waits for these column types: ";

/// The statement that notes at table `$1` the types in which `$2` differs. No row if there are none.
const ANNOUNCE: &str = "SELECT format('COMMENT ON TYPE %s IS %L', $1::text, \
    $3::text||jsonb_object_agg(new.attname, ARRAY[new.atttypid::bigint, new.atttypmod])::text) \
    FROM pg_attribute old JOIN pg_attribute new ON new.attname=old.attname AND new.atttypid<>old.atttypid \
    WHERE old.attrelid=to_regclass($1) AND new.attrelid=to_regclass($2) AND NOT old.attisdropped AND NOT new.attisdropped \
    HAVING count(*)>0";

/// The waiting tables that the views `$1` read, apart from `$2`, each with the clauses that retype it.
const WAITING: &str = "SELECT c.oid::regclass::text, string_agg(format('ALTER %I TYPE %s USING %1$I::text::%2$s', \
    wanted.key, format_type((wanted.value->>0)::oid, (wanted.value->>1)::int)), ',') \
    FROM pg_class c JOIN pg_description note ON note.classoid='pg_type'::regclass AND note.objoid=c.reltype, \
    jsonb_each(CASE WHEN starts_with(note.description, $3) THEN substr(note.description, length($3)+1)::jsonb END) wanted \
    WHERE c.oid IN (SELECT d.refobjid FROM pg_depend d JOIN pg_rewrite r ON r.oid=d.objid \
    WHERE d.classid='pg_rewrite'::regclass AND r.ev_class::regclass::text=ANY($1::text[])) \
    AND NOT EXISTS (SELECT FROM unnest($2::text[]) name WHERE to_regclass(name)=c.oid) GROUP BY c.oid";

/// Notes that `successor` waits for the name of `table`. Returns whether their types differ; `table` must then be stale.
pub(super) async fn announce(
    client: &Client,
    table: &Layout,
    successor: &Layout,
) -> Result<bool, Error> {
    let names = [table.quoted(), successor.quoted()];
    let Some(row) = client.query_opt(ANNOUNCE, &[&names[0], &names[1], &PREFIX]).await? else {
        return Ok(false);
    };
    client.batch_execute(row.try_get(0)?).await?;
    Ok(true)
}

/// The statement for a table that stays after all.
pub(super) fn retract(table: &Layout) -> String {
    format!("COMMENT ON TYPE {} IS NULL", table.quoted())
}

/// Waiting tables, each with the clauses that retype it.
#[derive(Debug, Default)]
pub(super) struct Waiting(Vec<(String, String)>);

impl Waiting {
    /// Those that `views` read, apart from the quoted names in `own`.
    pub async fn read(
        client: &Client,
        views: &[&String],
        own: &[String],
    ) -> Result<Waiting, Error> {
        let rows = client.query(WAITING, &[&views, &own, &PREFIX]).await?;
        let pairs = rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?)));
        pairs.collect::<Result<_, Error>>().map(Waiting)
    }

    /// The statements for a trial, which rewrites no rows and must be rolled back, and the real ones.
    pub fn statements(&self) -> Option<(String, String)> {
        let (mut empty, mut retype) = (String::new(), String::new());
        for (table, clauses) in &self.0 {
            empty += &format!("TRUNCATE {table};");
            retype += &format!("ALTER TABLE {table} {clauses};");
        }
        (!self.0.is_empty()).then(|| (empty + &retype, retype))
    }
}
