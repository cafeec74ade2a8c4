//! Refuses requests that a page of another site makes a browser send. Pure.
//!
//! Every method is checked, because some GET routes act too: `/v1/changes` creates a consumer. Clients that
//! are not browsers pass.

use std::net::IpAddr;

use axum::http::HeaderMap;
use axum::http::uri::Authority;

use crate::config::Origin;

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
pub(super) fn refusal(
    headers: &HeaderMap,
    proof: Proof,
    only_reads: bool,
    trusted: &[Origin],
) -> Option<&'static str> {
    let header = |name| headers.get(name).map(|value| value.to_str().unwrap_or_default());
    let (site, origin, host) = (header("sec-fetch-site"), header("origin"), header("host"));
    let is_trusted = |url| Origin::of(url).is_some_and(|origin| trusted.contains(&origin));
    if proof == Proof::Bearer || origin.is_some_and(is_trusted) {
        return None;
    }
    // Browsers send Sec-Fetch-* only over HTTPS and to loopback, and no Origin with most GETs.
    let is_browser = site.or(origin).is_some()
        || header("user-agent").is_some_and(|agent| agent.contains("Gecko"));
    // After DNS rebinding, a page in Firefox can replace User-Agent, but cannot change which of these headers
    // are sent. Deno's fetch sends no Connection, and Node's sends Sec-Fetch-Mode.
    let may_be_browser = is_browser
        || header("accept-language").is_some()
            && header("connection").is_some_and(|value| value.eq_ignore_ascii_case("keep-alive"))
            && header("sec-fetch-mode").is_none();
    let safe_host = || host.is_some_and(|host| cannot_be_rebound(host, trusted));
    if proof == Proof::None && may_be_browser && !safe_host() {
        return Some(
            "this port has open = true, so a browser must address it as localhost or by IP address; to \
             use a host name, add its origin to [http] trusted_origins",
        );
    }
    let is_own = |url| Origin::of(url).is_some_and(|origin| Some(origin.authority()) == host);
    let same_origin = match (site, origin) {
        (Some(site), _) => matches!(site, "same-origin" | "none"),
        (None, Some(origin)) => is_own(origin),
        (None, None) => {
            only_reads || header("referer").is_some_and(|page| is_own(page) || is_trusted(page))
        }
    };
    (is_browser && !same_origin).then_some(
        "a browser request that may come from another site is refused; send Authorization: Bearer TOKEN, \
         or add the page's origin to [http] trusted_origins",
    )
}

/// Whether no stranger's DNS server decides what this `Host` means. Proxies often drop its port.
fn cannot_be_rebound(host: &str, trusted: &[Origin]) -> bool {
    let name_of = |text: &str| Some(text.parse::<Authority>().ok()?.host().to_ascii_lowercase());
    name_of(host).is_some_and(|name| {
        name == "localhost"
            || name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
            || trusted.iter().any(|origin| name_of(origin.authority()).as_ref() == Some(&name))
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
        let trusted = [Origin::of("http://app.test:8080").unwrap()];
        [Proof::Bearer, Proof::Ambient, Proof::None]
            .map(|proof| refusal(&headers, proof, only_reads, &trusted).is_none())
    }

    #[test]
    fn other_clients_and_the_own_page_pass() {
        for lines in [
            "",
            "host: db1:7101|user-agent: curl/8",
            "host: db1:7101|user-agent: Mozilla/5.0 (Windows NT 10.0) PowerShell/7.4",
            "host: db1:7101|user-agent: node|accept-language: *|sec-fetch-mode: cors|connection: keep-alive",
            "host: db1:7101|user-agent: Deno/2.1.4|accept-language: *",
            "host: 127.0.0.1:7101|user-agent: CFNetwork/1|accept-language: en|connection: keep-alive",
            "host: 10.0.0.1:7101|user-agent: Gecko|referer: http://10.0.0.1:7101/app?page=1",
            "host: localhost:7101|sec-fetch-site: same-origin|origin: http://localhost:7101",
            "host: [::1]:7101|sec-fetch-site: none",
            "host: 10.0.0.1:7101|origin: http://10.0.0.1:7101",
        ] {
            assert_eq!(passes(lines, false), [true; 3], "{lines}");
        }
    }

    #[test]
    fn a_trusted_page_passes_through_a_proxy_that_keeps_or_rewrites_the_host() {
        for lines in [
            "host: app.test:8080|origin: http://app.test:8080",
            "host: app.test|origin: http://app.test:8080",
            "host: app.test|sec-fetch-site: same-origin",
            "host: app.test|user-agent: Gecko|referer: http://app.test:8080/orders",
            "host: 127.0.0.1:7101|origin: http://app.test:8080",
            "host: 127.0.0.1:7101|user-agent: Gecko|referer: http://app.test:8080/orders",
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
            "host: app.test:8080|origin: http://app.test:8081",
            "host: 127.0.0.1:7101|origin: https://app.test:8080",
            "host: app.test:8080|sec-fetch-site: cross-site|referer: http://app.test:8080/",
        ] {
            assert_eq!(passes(lines, true), [true, false, false], "{lines}");
        }
    }

    #[test]
    fn a_browser_that_does_not_name_the_origin_may_only_read() {
        for lines in [
            "host: 10.0.0.1|user-agent: like Gecko",
            "host: app.test:8080|user-agent: Gecko|referer: http://other.test/http://app.test:8080",
        ] {
            assert_eq!(passes(lines, true), [true; 3], "{lines}");
            assert_eq!(passes(lines, false), [true, false, false], "{lines}");
        }
    }

    #[test]
    fn an_open_port_refuses_a_name_that_may_be_rebound() {
        for lines in [
            "host: other.test:7101|origin: http://other.test:7101",
            "host: localhost.other.test|user-agent: Gecko",
            "host: 127.0.0.1.other.test|user-agent: x|accept-language: |connection: keep-alive",
        ] {
            assert_eq!(passes(lines, true), [true, true, false], "{lines}");
        }
    }
}
