//! How the playground finds a server outside a checkout. The servers here are scripts.

use std::os::unix::fs::PermissionsExt;

use super::{command, said};

/// Runs a MySQL playground on a machine whose `mysqld` has this version and cannot initialize.
fn with_mysqld(version: &str, arguments: &[&str]) -> String {
    let dir = tempfile::tempdir().expect("a directory");
    let server = dir.path().join("mysqld");
    let script = format!(
        "#!/bin/sh\n[ \"$2\" = --version ] && echo 'mysqld  Ver {version} for Linux' && exit\n\
         echo \"the packaged server got $3\"; exit 1\n"
    );
    std::fs::write(&server, script).expect("a script");
    std::fs::set_permissions(&server, PermissionsExt::from_mode(0o755)).expect("executable");
    let mut playground = command(&["playground", "--server", "mysql"]);
    playground.args(arguments).arg("--dir").arg(dir.path().join("play"));
    playground.env("PATH", dir.path()).env("PLIMSOLL_SERVERS", dir.path().join("cache"));
    let output = playground.output().expect("starts");
    let error = said(&output);
    assert_eq!(output.status.code(), Some(1), "{error}");
    assert!(!error.contains("xtask"), "{error}");
    error
}

#[test]
fn the_machines_own_mysqld_is_used() {
    for arguments in [&[][..], &["--server-version", "8.4"]] {
        let error = with_mysqld("8.4.3", arguments);
        assert!(error.contains("the packaged server got --initialize-insecure"), "{error}");
    }
}

#[test]
fn a_missing_server_names_the_package_and_the_variable() {
    for (version, arguments, cause) in [
        ("10.11.14-MariaDB", &[][..], "is MariaDB, not MySQL"),
        ("8.4.3", &["--server-version", "9"], "found 8.4.3"),
    ] {
        let error = with_mysqld(version, arguments);
        for word in [cause, "mysql-server", "PLIMSOLL_SERVERS"] {
            assert!(error.contains(word), "{word}: {error}");
        }
    }
}
