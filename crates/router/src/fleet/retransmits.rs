//! Finds connections whose packets do not arrive although logins do, as with a wrong MTU.
//!
//! A probe with large packets would show that too, but the server would count it towards `max_connect_errors`.

use std::net::{IpAddr, SocketAddr};

use super::Target;

/// Linux has waited 600 ms or more by then.
const RETRANSMITS: u32 = 2;
/// Every network path carries this many bytes in one packet.
const SMALL: u32 = 536;

/// On how many connections to `target` this host keeps retransmitting large packets.
pub(super) async fn count_stuck(target: &Target) -> usize {
    let (addresses, port) =
        (plimsoll_node::dns::resolve(&target.host).await.unwrap_or_default(), target.port);
    let scan = move || {
        let table = |name| std::fs::read_to_string(format!("/proc/net/{name}")).unwrap_or_default();
        let is_target = |peer: &SocketAddr| {
            peer.port() == port && addresses.contains(&peer.ip().to_canonical())
        };
        ["tcp", "tcp6"]
            .map(table)
            .iter()
            .flat_map(|text| text.lines())
            .filter_map(stuck_peer)
            .filter(is_target)
            .count()
    };
    tokio::task::spawn_blocking(scan).await.unwrap_or(0)
}

/// The other end of the connection in this line of `/proc/net/tcp`, if it is stuck.
fn stuck_peer(line: &str) -> Option<SocketAddr> {
    const ESTABLISHED: &str = "01";
    let [_, _, peer, state, queues, _, retransmits, ..] =
        line.split_whitespace().collect::<Vec<_>>()[..]
    else {
        return None;
    };
    let unacknowledged = u32::from_str_radix(queues.split_once(':')?.0, 16).ok()?;
    (state == ESTABLISHED
        && unacknowledged > SMALL
        && u32::from_str_radix(retransmits, 16).ok()? >= RETRANSMITS)
        .then_some(())?;
    let (address, port) = peer.split_once(':')?;
    let words = (0..address.len() / 8)
        .map(|at| u32::from_str_radix(address.get(8 * at..8 * at + 8)?, 16).ok());
    #[expect(
        clippy::host_endian_bytes,
        reason = "the kernel prints words in the host's byte order"
    )]
    let bytes: Vec<u8> =
        words.collect::<Option<Vec<_>>>()?.into_iter().flat_map(u32::to_ne_bytes).collect();
    let address = <[u8; 4]>::try_from(&bytes[..])
        .map(IpAddr::from)
        .or(<[u8; 16]>::try_from(&bytes[..]).map(IpAddr::from));
    Some(SocketAddr::new(address.ok()?, u16::from_str_radix(port, 16).ok()?))
}

#[cfg(all(test, target_endian = "little"))]
mod tests {
    use super::*;

    #[test]
    fn only_an_established_connection_with_repeated_retransmits_is_stuck() {
        let line = |peer, state, retransmits| {
            format!(
                "  3: 0E00A40A:D2F0 {peer} {state} 00000C00:00000000 01:00000050 {retransmits} 999 0 4711"
            )
        };
        let found = |peer, state, retransmits| {
            stuck_peer(&line(peer, state, retransmits)).map(|peer| peer.to_string())
        };
        assert_eq!(found("0B00A40A:0CEA", "01", "00000002").unwrap(), "10.164.0.11:3306");
        assert_eq!(
            found("00000000000000000000000001000000:0CEA", "01", "0000000A").unwrap(),
            "[::1]:3306"
        );
        assert_eq!(found("0B00A40A:0CEA", "01", "00000001"), None);
        assert_eq!(found("0B00A40A:0CEA", "02", "00000005"), None);
        assert_eq!(found("0B00A40A:0CEA", "04", "00000005"), None);
        let small = line("0B00A40A:0CEA", "01", "00000005").replace("00000C00", "00000040");
        assert_eq!(stuck_peer(&small), None);
        assert_eq!(found("rem_address", "st", "retrnsmt"), None);
    }
}
