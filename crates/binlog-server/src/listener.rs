//! Accepts connections at the binlog port, and runs a session for each.

use std::sync::Arc;

use plimsoll_mysql::protocol::server::pipe::Pipe;
use plimsoll_mysql::protocol::transport::keep_alive;
use tokio::net::{TcpListener, TcpStream};

use crate::server::BinlogServer;
use crate::session;

impl BinlogServer {
    /// Accepts connections until it is dropped. They end with the runtime.
    pub async fn serve(self: Arc<Self>, listener: TcpListener) {
        loop {
            match listener.accept().await {
                Ok((stream, _)) => drop(tokio::spawn(Box::pin(self.clone().connection(stream)))),
                Err(error) => plimsoll_node::descriptors::after_failed_accept(error).await,
            }
        }
    }

    async fn connection(self: Arc<Self>, stream: TcpStream) -> std::io::Result<()> {
        stream.set_nodelay(true)?;
        keep_alive(&stream)?;
        let slot =
            self.connections.enter(stream.peer_addr()?, stream.local_addr()?.ip().to_canonical());
        let mut client = Pipe::new(Box::new(stream));
        match slot {
            Ok(slot) => {
                let session = Box::pin(session::run(&self, &slot, client));
                slot.killed.run_until_cancelled(session).await.unwrap_or(Ok(()))
            }
            Err(error) => {
                client.put_packet(0, &error.first_packet());
                client.flush().await
            }
        }
    }
}
