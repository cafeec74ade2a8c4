//! `plimsoll log` and `restore` with the log of a PostgreSQL source.

use std::fs;
use std::path::Path;

use super::{plimsoll, said};

fn printed(arguments: &[&str]) -> String {
    let output = plimsoll(arguments);
    assert_eq!(output.status.code(), Some(0), "{arguments:?}: {}", said(&output));
    String::from_utf8(output.stdout).expect("UTF-8")
}

#[test]
fn wal_is_listed_found_and_archived_and_what_needs_a_binlog_is_refused() {
    let folder = tempfile::tempdir().expect("a folder");
    let [dir, archive, fetched] =
        ["log", "archive", "fetched"].map(|name| format!("{}/{name}", folder.path().display()));
    for made in [&dir, &archive] {
        fs::create_dir(made).expect("a folder");
    }
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("wal/tests/golden/v3");
    for file in fs::read_dir(golden).expect("golden files") {
        let file = file.expect("an entry");
        fs::copy(file.path(), Path::new(&dir).join(file.file_name())).expect("a copy");
    }
    let dump = printed(&["log", "dump", &dir]);
    for line in [
        "epoch-start s1 server 7 (18.1) at 0/1000000 on timeline 1\n",
        "wal 0/1000000 to 0/10001F8 on timeline 1 2023-11-14T22:13:20.000000Z 504 bytes\n",
        "timeline-switch at 0/1000BD0 on timeline 2\n",
    ] {
        assert!(dump.contains(line), "{dump}");
    }
    let json = printed(&["log", "dump", &dir, "--json", "--from", "3", "--limit", "1"]);
    let json: serde_json::Value = serde_json::from_str(&json).expect("JSON");
    assert_eq!((&json["kind"], &json["wal"]["complete"]), (&"wal".into(), &"0/1000328".into()));
    let stat = printed(&["log", "stat", &dir]);
    assert!(stat.contains(" wal 16\n") && stat.contains(" timeline_switch 1\n"), "{stat}");
    // Both timelines have the second location, which is beyond the fork.
    for (location, record) in [("0/1000001", "2@1 "), ("0/1000BD8", "12@2 ")] {
        assert!(printed(&["log", "find", &dir, "--wal-location", location]).starts_with(record));
    }

    let url = format!("file://{archive}");
    let config = format!("{}/plimsoll.toml", folder.path().display());
    let agent = "name = 'w1'\ndata_dir = '.'\nlisten = '127.0.0.1:1'\nhttp = '127.0.0.1:2'\ncoordinators = ['127.0.0.1:3']";
    fs::write(folder.path().join("secret"), "0123456789abcdef-0123456789").expect("a file");
    fs::write(
        &config,
        format!("[cluster]\nname = 'c'\nsecret_file = 'secret'\n[agent]\n{agent}\n"),
    )
    .expect("a file");
    printed(&["log", "archive", &dir, "--config", &config, "--to", &url, "--through", "27"]);
    printed(&["log", "fetch", &fetched, "--archive", &url]);
    let copy = printed(&["log", "dump", &fetched]);
    assert!(copy.contains(" wal ") && dump.starts_with(&copy), "{copy}");

    for arguments in [
        &["log", "find", &dir, "--gtid", "0-1-2"][..],
        &["log", "find", &dir, "--statement", "drop table"],
        &["log", "find", &dir, "--table", "shop.orders"],
        &["log", "undo", "0-1-2", "--log", &dir],
        &[
            "restore",
            "--server",
            "mysql://root@localhost?socket=/nonexistent",
            "--log",
            &dir,
            "--until",
            "end",
        ],
        &[
            "restore",
            "--server",
            "postgres://postgres@localhost/app",
            "--archive",
            &url,
            "--until",
            "end",
        ],
    ] {
        let output = plimsoll(arguments);
        assert_eq!(output.status.code(), Some(1), "{arguments:?}");
        assert!(said(&output).contains("PLM577"), "{arguments:?}: {}", said(&output));
    }
}
