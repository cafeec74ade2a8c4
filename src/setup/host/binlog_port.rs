//! Chooses a new member's binlog port.

use super::address::Address;
use crate::explain::Coded;
use crate::setup::{DEFAULT_AGENT_PORT, HostArgs};
use crate::terminal::output::note;

const DEFAULT_PORT: u16 = 7306;

/// Returns `agent.binlog.listen`. `by_default` is whether the cluster's members have binlog ports.
pub(crate) fn choose(
    args: &HostArgs,
    address: &Address,
    by_default: bool,
) -> Result<Option<String>, Coded> {
    let check = |port: u16| {
        if (args.agent_port..=args.agent_port + 2).contains(&port) {
            return Err(crate::setup::host_refused(format!(
                "--binlog-port {port} is one of the agent's three ports"
            )));
        }
        address.check_ports(port, 1, "--binlog-port").map(|()| Some(address.with_port(port)))
    };
    let default =
        args.agent_port.checked_add(DEFAULT_PORT - DEFAULT_AGENT_PORT).filter(|_| by_default);
    match (args.binlog_port, default) {
        (Some(0), _) | (None, None) => Ok(None),
        (Some(port), _) => check(port),
        (None, Some(port)) => check(port).or_else(|taken| {
            note(format!("warning: this member gets no binlog port: {}", taken.text));
            Ok(None)
        }),
    }
}
