//! What has been found in the tables: the differences that `verify` saw, and the values that were replaced.

use std::collections::BTreeSet;

use plimsoll_node::explain::Code;

use crate::Error;
use crate::connect::Session;
use crate::convert::{Replaced, Replacements};

/// Records whether the table with this OID differs from the source's.
pub(crate) async fn set_different(
    client: &Session,
    table: u32,
    differs: bool,
) -> Result<(), Error> {
    let sql = match differs {
        true => "INSERT INTO plimsoll.differences VALUES ($1::oid) ON CONFLICT DO NOTHING",
        false => "DELETE FROM plimsoll.differences WHERE relation=$1::oid",
    };
    Ok(client.execute(&client.own(sql), &[&table]).await.map(drop)?)
}

/// The schemas and names of the tables that differ.
pub async fn different(client: &Session) -> Result<BTreeSet<(String, String)>, Error> {
    let sql = "SELECT nspname::text, relname::text FROM plimsoll.differences JOIN pg_class c ON c.oid=relation \
               JOIN pg_namespace n ON n.oid=relnamespace";
    let rows = client.query_typed(&client.own(sql), &[]).await?;
    rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
}

/// Forgets the differences of tables that are gone, whose OIDs may be used again.
pub(crate) async fn forget_replaced_tables(client: &Session) -> Result<(), Error> {
    Ok(client.batch_execute(&client.own("DELETE FROM plimsoll.differences WHERE NOT EXISTS (SELECT FROM pg_class WHERE oid=relation)")).await?)
}

/// Adds to the counts, in the open transaction.
pub(crate) async fn add_replacements(client: &Session, all: Replacements) -> Result<(), Error> {
    let sql = "INSERT INTO plimsoll.replacements AS r VALUES ($1,$2,$3,$4,$5,$6,now()) \
               ON CONFLICT (source_database, source_table, source_column) \
               DO UPDATE SET count=r.count+$4, last_row=$5, last_value=$6, last_time=now() RETURNING count=$4";
    for ((table, column), Replaced { count, key, why }) in all.0 {
        let row = client
            .query_one(
                &client.own(sql),
                &[&table.database, &table.name, &column, &count, &key, &why],
            )
            .await?;
        if row.try_get(0)? {
            tracing::warn!(code = %Code::POSTGRES_VALUE, %table, column, row = key, value = why, "a value was replaced");
        }
    }
    Ok(())
}
