//! A native replica that uses the compressed protocol, at a binlog port and through the router.

use super::{ORDERS, as_reader, create_shop, insert, router};
use crate::support::native_replica::NativeReplica;
use crate::support::{Flavor, Playground, Result, compare, on_both_flavors, sql};

on_both_flavors!(a_native_replica_may_compress);

async fn a_native_replica_may_compress(flavor: Flavor) -> Result<()> {
    let cluster = Playground::start_pair(flavor, &["--routers", "1"]);
    let (play, native) = tokio::try_join!(cluster, NativeReplica::start(flavor))?;
    let (source, router) = (play.source()?, router(&play)?);
    create_shop(&source).await?;
    compare::caught_up(&play).await?;
    // Without zlib, MySQL's replica fails unless it is offered zstd.
    let compress = match flavor {
        Flavor::Mariadb => "SET GLOBAL slave_compressed_protocol = 1",
        Flavor::Mysql => "CHANGE REPLICATION SOURCE TO SOURCE_COMPRESSION_ALGORITHMS = 'zstd'",
    };
    sql::run(&native.server, &[compress]).await?;
    for (at, orders) in [(source.binlog_port(), &[1][..]), (router, &[1, 2])] {
        native.follow(&as_reader(&at)).await?;
        insert(&source, orders.len() as u64).await?;
        native.shows(ORDERS, orders).await?;
    }
    tokio::try_join!(native.play.end(), play.end()).map(drop)
}
