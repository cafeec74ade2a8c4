//! A reader that stores its position after each transaction, and reconnects after any error but 1236.

use tokio::time::timeout;

use super::super::dump::{self, Dump, HEARTBEAT, XID};
use super::positions::{Kind, Taken};
use crate::support::operator::SOON;
use crate::support::playground::Server;
use crate::support::{Context, Flavor, Result, ensure, wait};

pub struct Reader {
    pub server_id: u32,
    /// The connection is cut after this many orders.
    pub cut_after: usize,
}

enum End {
    Complete,
    /// A heartbeat has come before the last order.
    ToldCurrent,
    Refused(String),
}

impl Reader {
    /// Every member must have all of `orders`, and `taken` must lack the last one.
    pub async fn check(
        &self,
        at: &Server,
        flavor: Flavor,
        taken: &Taken,
        orders: &[u64],
    ) -> Result<()> {
        let mut now = taken.clone();
        let attempt = async || match self.follow(at, flavor, &mut now, orders).await {
            Err(error) if error.to_string().starts_with("1236") => {
                Ok(End::Refused(error.to_string()))
            }
            end => end,
        };
        match wait::until("the reader has everything", SOON, attempt).await? {
            End::Complete | End::ToldCurrent => {
                ensure!(now.orders == orders, "it has {:?} of {orders:?}", now.orders)
            }
            End::Refused(why) => {
                let is_given_up = !orders.starts_with(&taken.orders);
                let is_native = matches!(taken.kind, Kind::Source | Kind::Replica);
                ensure!(is_given_up || is_native || why.contains("retention has deleted"), "{why}");
                ensure!(
                    now.orders == taken.orders || orders.starts_with(&now.orders),
                    "it has {:?}",
                    now.orders
                );
            }
        }
        Ok(())
    }

    async fn follow(
        &self,
        at: &Server,
        flavor: Flavor,
        now: &mut Taken,
        orders: &[u64],
    ) -> Result<End> {
        let mut client = dump::log_in(at).await?;
        client.query("SET @master_heartbeat_period = 200000000").await?;
        let mut dump = match now.kind {
            Kind::Gtids => Dump::after_gtids(client, flavor, &now.text, self.server_id).await?,
            _ => Dump::request(client, &now.text, self.server_id).await?,
        };
        // As at a server, a heartbeat also moves such a reader over what it has.
        let skips = now.kind == Kind::Gtids && flavor == Flavor::Mysql;
        let (mut pending, had) = (Vec::new(), now.orders.len());
        while now.orders.last() != orders.last() {
            let event = timeout(SOON, dump.next()).await??.context("the dump has ended")?;
            let text = String::from_utf8_lossy(&event.bytes);
            let ids = text
                .split("order-")
                .skip(1)
                .filter_map(|rest| rest.split('-').next()?.parse::<u64>().ok());
            pending.extend(ids);
            match event.kind() {
                HEARTBEAT if !skips => return Ok(End::ToldCurrent),
                XID => {
                    now.orders.append(&mut pending);
                    (now.kind, now.text) = (Kind::Port, event.end);
                    ensure!(now.orders.len() - had != self.cut_after + 1, "the connection is cut");
                }
                _ => {}
            }
        }
        Ok(End::Complete)
    }
}
