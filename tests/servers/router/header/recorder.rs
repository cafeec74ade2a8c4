//! A TCP proxy in front of a router that records the commands of its clients.

use std::sync::{Arc, Mutex};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::support::Result;
use crate::support::playground::Router;

pub const QUERY: u8 = 0x03;
pub const PREPARE: u8 = 0x16;
const EXECUTE: u8 = 0x17;

/// A command's first byte, and the rest as text.
pub type Command = (u8, String);

pub struct Recorder {
    pub port: u16,
    commands: Arc<Mutex<Vec<Command>>>,
}

impl Recorder {
    /// Serves until the runtime ends.
    pub async fn start(router: &Router) -> Result<Recorder> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let recorder = Recorder { port: listener.local_addr()?.port(), commands: Arc::default() };
        let (commands, router) = (recorder.commands.clone(), (router.host.clone(), router.port));
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(relay(client, router.clone(), commands.clone()));
            }
        });
        Ok(recorder)
    }

    /// The queries, prepares and executions since the last call.
    pub fn take(&self) -> Vec<Command> {
        std::mem::take(&mut self.commands.lock().expect("not poisoned"))
    }
}

async fn relay(
    client: TcpStream,
    router: (String, u16),
    commands: Arc<Mutex<Vec<Command>>>,
) -> std::io::Result<()> {
    let router = TcpStream::connect(router).await?;
    client.set_nodelay(true)?;
    router.set_nodelay(true)?;
    let (mut from_client, mut to_client) = client.into_split();
    let (mut from_router, mut to_router) = router.into_split();
    tokio::spawn(async move { tokio::io::copy(&mut from_router, &mut to_client).await });
    loop {
        let header = from_client.read_u32_le().await?;
        let (length, sequence) = (header & 0xff_ffff, header >> 24);
        let mut payload = vec![0; length as usize];
        from_client.read_exact(&mut payload).await?;
        if let (0, [command @ (QUERY | PREPARE | EXECUTE), rest @ ..]) = (sequence, &payload[..]) {
            let text = String::from_utf8_lossy(rest).into_owned();
            commands.lock().expect("not poisoned").push((*command, text));
        }
        to_router.write_all(&[&header.to_le_bytes(), &payload[..]].concat()).await?;
    }
}
