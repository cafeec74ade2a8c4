//! The tests that this machine cannot run, and why.

use std::fmt;

use crate::servers::browser;
use crate::servers::versions::Unavailable;
use crate::shell::output_of;

/// Tests that are left out.
pub struct Skip {
    /// A regular expression for the start of their names.
    pub tests: String,
    pub reason: String,
}

impl fmt::Display for Skip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.tests, self.reason)
    }
}

/// A privilege, `unshare`'s arguments that try it, and the tests that need it. A test that is missing here fails
/// without the privilege (`tests/support/privileges.rs`).
const PRIVILEGES: [(&str, &[&str], &str); 4] = [
    (
        "mount a file system",
        &["--mount", "mount", "-t", "tmpfs", "none", "/mnt"],
        "servers::(storage::(all_disks_)?full::|seed::binlog_room::|durability::power_loss::|chaos::dns::|external::small_disk::)",
    ),
    (
        "make network namespaces",
        &["--net", "test", "-w", "/dev/net/tun"],
        "servers::(chaos::(former_source::|router_cut_off::)|setup::|external::cluster::|postgres::join::|postgres_source::(setup|procedures)::)",
    ),
    (
        "run programs as other users",
        &["setpriv", "--reuid=65533", "true"],
        "servers::postgres_source::socket::",
    ),
    (
        "use loop devices in namespaces",
        &["--mount", "--net", "test", "-w", "/dev/loop-control"],
        "servers::faults::",
    ),
];

/// Tries the privileges, and adds the server versions and tools that could not be installed.
pub fn find(unavailable: &[Unavailable], has_compose: bool) -> Vec<Skip> {
    let denied =
        PRIVILEGES.into_iter().filter(|(_, probe, _)| output_of("unshare", probe).is_none());
    let denied = denied.map(|(privilege, _, tests)| Skip {
        tests: tests.to_owned(),
        reason: format!("this user may not {privilege}; run the tests as root"),
    });
    let versions = unavailable.iter().map(|missing| {
        let (flavor, series) = (missing.version.flavor, missing.version.series.replace('.', "_"));
        let also = match (flavor, series.as_str()) {
            ("postgresql", _) => "|postgres::join::|postgres_source::.*_on_18",
            (_, "5_7") => "|external::.*::mysql_5_7::",
            _ => "",
        };
        let tests = format!("servers::(versions::{flavor}_{series}{also})");
        Skip { tests, reason: missing.to_string() }
    });
    let compose = (!has_compose).then(|| Skip {
        tests: "servers::compose::".to_owned(),
        reason: "these need `docker compose`, or micromamba, mamba or conda on PATH to install it"
            .to_owned(),
    });
    let dashboard = (!browser::has_chromium()).then(|| Skip {
        tests: "servers::dashboard::".to_owned(),
        reason: "this needs chromium or google-chrome on PATH".to_owned(),
    });
    denied.chain(versions).chain(compose).chain(dashboard).collect()
}
