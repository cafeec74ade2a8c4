//! Checks an account's host and privileges. [pure]

use std::net::{IpAddr, Ipv4Addr};

/// Whether a line of `SHOW GRANTS` allows a binlog dump.
pub fn grants_replication(line: &[u8]) -> bool {
    let line = String::from_utf8_lossy(line);
    let Some((privileges, _)) =
        line.strip_prefix("GRANT ").and_then(|rest| rest.split_once(" ON *.* TO "))
    else {
        return false;
    };
    // The name of a role or a column could imitate a privilege, but only in quotes.
    privileges.bytes().all(|byte| byte.is_ascii_uppercase() || b"_ ,".contains(&byte))
        && privileges.split(',').any(|privilege| {
            ["ALL PRIVILEGES", "REPLICATION SLAVE", "REPLICATION REPLICA"]
                .contains(&privilege.trim())
        })
}

/// Whether an account's host, a pattern or a network, covers `address`. Host names are not resolved here.
pub fn admits(host: &str, address: IpAddr) -> bool {
    let address = address.to_canonical();
    if let (Some((network, mask)), IpAddr::V4(address)) = (host.split_once('/'), address) {
        let prefix = || u32::MAX.checked_shl(32_u32.checked_sub(mask.parse().ok()?)?).or(Some(0));
        let mask = mask.parse::<Ipv4Addr>().ok().map(u32::from).or_else(prefix);
        let network = network.parse::<Ipv4Addr>().ok().map(u32::from);
        return network
            .zip(mask)
            .is_some_and(|(network, mask)| u32::from(address) & mask == network);
    }
    host.is_empty()
        || host == "localhost" && address.is_loopback()
        || is_like(address.to_string().as_bytes(), host.to_ascii_lowercase().as_bytes())
}

/// SQL's LIKE, in time proportional to the product of the lengths.
fn is_like(text: &[u8], pattern: &[u8]) -> bool {
    // Whether the pattern so far matches each prefix of the text.
    let mut matches: Vec<bool> = (0..=text.len()).map(|length| length == 0).collect();
    for &wanted in pattern {
        let before = matches.clone();
        matches[0] &= wanted == b'%';
        for (index, &byte) in text.iter().enumerate() {
            matches[index + 1] = match wanted {
                b'%' => matches[index] || before[index + 1],
                _ => before[index] && (wanted == b'_' || wanted == byte),
            };
        }
    }
    matches[text.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_global_grant_allows_a_dump() {
        for (line, expected) in [
            ("GRANT SELECT, REPLICATION SLAVE ON *.* TO `r`@`%`", true),
            ("GRANT ALL PRIVILEGES ON *.* TO `r`@`%` WITH GRANT OPTION", true),
            ("GRANT REPLICATION SLAVE ADMIN, REPLICATION CLIENT ON *.* TO `r`@`%`", false),
            ("GRANT ALL PRIVILEGES ON `shop`.* TO `r`@`%`", false),
            ("GRANT SELECT (`a, REPLICATION SLAVE ON *.* TO `) ON `d`.`t` TO `r`@`%`", false),
            ("GRANT `x, REPLICATION SLAVE ON *.* TO y` TO `r`@`%`", false),
        ] {
            assert_eq!(grants_replication(line.as_bytes()), expected, "{line}");
        }
    }

    #[test]
    fn an_accounts_host_must_cover_the_reader() {
        let covering = [
            "%",
            "",
            "10.0.%",
            "10.0.3._",
            "%.3.7",
            "10.0.3.7",
            "10.0.0.0/255.255.0.0",
            "10.0.3.0/24",
        ];
        let others = [
            "localhost",
            "127.0.0.1",
            "10.0.3.77",
            "10.1.%",
            "10.0.0.0/24",
            "10.0.3.0/99",
            "db%",
            "10.0.3._7",
        ];
        for (hosts, expected) in [(covering, true), (others, false)] {
            for host in hosts {
                assert_eq!(admits(host, "::ffff:10.0.3.7".parse().unwrap()), expected, "{host}");
            }
        }
        assert!(admits("localhost", "::1".parse().unwrap()));
    }
}
