//! Loopback ports for processes that start later.

use std::sync::{LazyLock, Mutex};

use plimsoll::playground::ReservedPorts;

use super::Result;

/// Neither an outgoing connection nor another test takes it while this process runs.
pub fn free_port() -> Result<u16> {
    static PORTS: LazyLock<Mutex<ReservedPorts>> = LazyLock::new(Mutex::default);
    let mut ports = PORTS.lock().expect("no panic");
    let port = ports.take()?;
    ports.release(&[port]);
    Ok(port)
}

/// A [`free_port`] as `127.0.0.1:PORT`.
pub fn free_address() -> Result<String> {
    Ok(format!("127.0.0.1:{}", free_port()?))
}

pub fn free_addresses(count: usize) -> Result<Vec<String>> {
    (0..count).map(|_| free_address()).collect()
}
