//! Refuses requests that a page of another site makes a browser send. Pure.
//!
//! Every method is checked, because some GET routes act too: `/v1/changes` creates a consumer. Clients that
//! are not browsers send none of the headers examined here, and pass.

use std::net::IpAddr;

use axum::http::HeaderMap;
use axum::http::uri::Authority;

/// How a request was authenticated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Proof {
    /// A bearer token. Another site can neither know it nor make the browser add it.
    Bearer,
    /// Basic credentials or a client certificate, which a browser adds by itself; or HTTPS with `open = true`.
    Ambient,
    /// Plain HTTP with `open = true`. Not even a certificate ties the host name to this process.
    None,
}

/// The reason to refuse the request, if any. `only_reads`: the route neither acts nor returns row data.
pub(super) fn refusal(headers: &HeaderMap, proof: Proof, only_reads: bool) -> Option<&'static str> {
    let header = |name| headers.get(name).map(|value| value.to_str().unwrap_or_default());
    let (site, origin, host) = (header("sec-fetch-site"), header("origin"), header("host"));
    // Browsers send Sec-Fetch-* only over HTTPS and to loopback, and no Origin with most GETs. They always send
    // Accept-Language. So does Node's fetch, but with Sec-Fetch-Mode.
    let is_browser = site.or(origin).is_some()
        || header("user-agent").is_some_and(|agent| agent.contains("Gecko"))
        || header("accept-language").is_some() && header("sec-fetch-mode").is_none();
    if proof == Proof::Bearer || !is_browser {
        return None;
    }
    if proof == Proof::None && !host.is_some_and(cannot_be_rebound) {
        return Some(
            "this port has open = true, so a browser must address it as localhost or by IP address; set \
             [http] token_file to use a host name",
        );
    }
    let same_origin = match (site, origin) {
        (Some(site), _) => matches!(site, "same-origin" | "none"),
        (None, Some(origin)) => origin.split_once("://").is_some_and(|(_, at)| Some(at) == host),
        (None, None) => only_reads,
    };
    (!same_origin).then_some(
        "a browser request that may come from another site is refused; send Authorization: Bearer TOKEN",
    )
}

/// Whether no DNS server decides what this `Host` means.
fn cannot_be_rebound(host: &str) -> bool {
    host.parse::<Authority>().is_ok_and(|authority| {
        let name = authority.host().trim_matches(['[', ']']);
        name.eq_ignore_ascii_case("localhost") || name.parse::<IpAddr>().is_ok()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether it passes with a bearer token, with ambient credentials, and on an open port.
    fn passes(lines: &'static str, only_reads: bool) -> [bool; 3] {
        let mut headers = HeaderMap::new();
        for (name, value) in lines.split('|').filter_map(|line| line.split_once(": ")) {
            headers.insert(name, value.parse().unwrap());
        }
        [Proof::Bearer, Proof::Ambient, Proof::None]
            .map(|proof| refusal(&headers, proof, only_reads).is_none())
    }

    #[test]
    fn other_clients_and_the_own_page_pass() {
        for lines in [
            "",
            "host: db1:7101|user-agent: curl/8",
            "host: db1:7101|user-agent: Mozilla/5.0 (Windows NT 10.0) PowerShell/7.4",
            "host: db1:7101|user-agent: node|accept-language: *|sec-fetch-mode: cors",
            "host: localhost:7101|sec-fetch-site: same-origin|origin: http://localhost:7101",
            "host: [::1]:7101|sec-fetch-site: none",
            "host: 10.0.0.1:7101|origin: http://10.0.0.1:7101",
        ] {
            assert_eq!(passes(lines, false), [true; 3], "{lines}");
        }
    }

    #[test]
    fn another_site_needs_the_bearer_token() {
        for lines in [
            "host: localhost:7101|sec-fetch-site: cross-site",
            "host: localhost:7101|sec-fetch-site: same-site|origin: http://localhost:3000",
            "host: 10.0.0.1:7101|origin: http://10.0.0.1:3000",
            "host: 10.0.0.1:7101|origin: null",
            "origin: http://",
        ] {
            assert_eq!(passes(lines, true), [true, false, false], "{lines}");
        }
    }

    #[test]
    fn a_browser_that_does_not_name_the_origin_may_only_read() {
        for lines in ["host: 10.0.0.1|accept-language: en", "host: 10.0.0.1|user-agent: like Gecko"]
        {
            assert_eq!(passes(lines, true), [true; 3], "{lines}");
            assert_eq!(passes(lines, false), [true, false, false], "{lines}");
        }
    }

    #[test]
    fn an_open_port_refuses_a_name_that_may_be_rebound() {
        for lines in [
            "host: other.test:7101|origin: http://other.test:7101",
            "host: localhost.other.test|accept-language: en",
            "host: 127.0.0.1.other.test|accept-language: ",
        ] {
            assert_eq!(passes(lines, true), [true, true, false], "{lines}");
        }
    }
}
