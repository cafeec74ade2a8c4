//! Released methods that take the frozen configuration of [`plimsoll_node::compat`].

use plimsoll_node::cluster::MemberName;
use plimsoll_node::compat::ServerConfig;
use tokio::sync::watch;
use wal::{BinlogPosition, LogReader};

use crate::apply::{self, Applied, Applier, Error, Limits, Seen, Undo};
use plimsoll_node::freshness::Shown;

/// What an [`Applier`] needs.
#[derive(Debug, Clone)]
pub struct ApplierOptions {
    /// This member, for the checkpoint.
    pub member: MemberName,
    /// The server to apply to.
    pub server: ServerConfig,
    /// The server writes what is applied to its own binlog, under the source's GTIDs.
    pub replica_binlog: bool,
    /// How much one server transaction may hold.
    pub limits: Limits,
}

impl Applier {
    /// Commits the records that `seen` makes visible. `shown` is advanced before each step, and `applied` after it.
    pub fn new(
        options: ApplierOptions,
        reader: LogReader,
        seen: Seen,
        applied: watch::Sender<Applied>,
        shown: Shown,
    ) -> Applier {
        let ApplierOptions { member, server, replica_binlog, limits } = options;
        let options =
            apply::ApplierOptions { member, server: server.settings(), replica_binlog, limits };
        Applier::with_options(options, reader, seen, applied, shown)
    }
}

impl Undo {
    /// Reverts the rows in one server transaction, unless that was done. `up_to` is where the last of them
    /// ends in the binlog, and `gtids` is what the server had executed before them, if it uses GTIDs.
    pub async fn run(
        &self,
        server: &ServerConfig,
        up_to: &BinlogPosition,
        gtids: Option<&str>,
    ) -> Result<(), Error> {
        self.execute(&server.settings(), up_to, gtids).await
    }
}
