//! `plimsoll log archive` beside an agent whose retention removes segments.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::Output;

use serde_json::{Value, json};
use wal::{Log, LogOptions, LogReader};

use super::{plimsoll, said};

/// A copy of the golden log `name`, in `folder`/log.
fn golden_log(name: &str, folder: &Path) -> Log {
    let dir = folder.join("log");
    fs::create_dir(&dir).expect("a folder");
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("wal/tests/golden").join(name);
    for file in fs::read_dir(golden).expect("golden files") {
        let file = file.expect("an entry");
        fs::copy(file.path(), dir.join(file.file_name())).expect("a copy");
    }
    Log::open(&dir, LogOptions::default()).expect("a log")
}

/// Uploads `folder`/log to `folder`/archive, for an agent at `http`.
fn upload(folder: &Path, http: &str, more: &[&str]) -> Output {
    let [dir, archive, config] =
        ["log", "archive", "p.toml"].map(|name| format!("{}/{name}", folder.display()));
    fs::create_dir(&archive).expect("a folder");
    fs::write(folder.join("secret"), "0123456789abcdef-0123456789").expect("a file");
    let text = format!(
        "[cluster]\nname = 'c'\nsecret_file = 'secret'\nencryption = 'off'\n[http]\nopen = true\n[agent]\nname = 'w1'\n\
         data_dir = '.'\nlisten = '127.0.0.1:1'\nhttp = '{http}'\ncoordinators = ['127.0.0.1:3']\n"
    );
    fs::write(&config, text).expect("a file");
    let url = format!("file://{archive}");
    let command = ["log", "archive", &dir, "--config", &config, "--to", &url, "--json"];
    plimsoll(&[&command, more].concat())
}

#[test]
fn an_upload_works_at_every_step_of_a_deletion() {
    let intact = tempfile::tempdir().expect("a folder");
    let segments = golden_log("v2-anew", intact.path()).reader().segments();
    let last = &segments[segments.len() - 2];
    let through = last.last_lsn.expect("a sealed segment");
    let mut warned = 0;
    for gone in 0..segments.len() - 1 {
        let folder = tempfile::tempdir().expect("a folder");
        let log = golden_log("v2-anew", folder.path());
        let files = log.reader().segments();
        drop(log.remover().remove_before(last.base_lsn).expect("a removal"));
        for segment in &files[..gone] {
            fs::remove_file(&segment.path).expect("deleted");
        }
        let output = upload(folder.path(), "127.0.0.1:2", &["--through", &through.to_string()]);
        assert_eq!(output.status.code(), Some(0), "{gone} files gone: {}", said(&output));
        let done: Value = serde_json::from_slice(&output.stdout).expect("JSON");
        assert_eq!(done["archived"], json!(through), "{gone} files gone: {done}");

        // Each record that was there is either in the archive or named in the warning.
        let [fetched, archive] =
            ["fetched", "archive"].map(|name| format!("{}/{name}", folder.path().display()));
        let fetch =
            plimsoll(&["log", "fetch", &fetched, "--archive", &format!("file://{archive}")]);
        assert_eq!(fetch.status.code(), Some(0), "{}", said(&fetch));
        let fetched = LogReader::open(Path::new(&fetched)).expect("a log");
        let (first, there) = (fetched.first_lsn().expect("a record"), files[gone].base_lsn);
        assert!(first <= last.base_lsn, "{gone} files gone: the archive starts at {first}");
        let missed = format!("removed records {there} to {} ", first.get() - 1);
        assert_eq!(said(&output).contains(&missed), first > there, "{}", said(&output));
        warned += usize::from(first > there);
    }
    assert!(warned > 0, "no deletion took a format description");
}

#[test]
fn an_upload_goes_on_when_old_segments_are_removed_and_names_what_it_missed() {
    let folder = tempfile::tempdir().expect("a folder");
    let log = golden_log("v3", folder.path());
    let segments = log.reader().segments();
    let (kept, sealed) = (segments[1].base_lsn, segments[segments.len() - 2].last_lsn);

    // The command asks the agent after it has opened the log.
    let agent = TcpListener::bind("127.0.0.1:0").expect("a port");
    let http = agent.local_addr().expect("an address");
    let answering = std::thread::spawn(move || {
        let (mut client, _) = agent.accept().expect("a client");
        BufReader::new(&client).lines().map_while(Result::ok).find(String::is_empty);
        log.remover().remove_before(kept).expect("a removal").finish().expect("deleted");
        let body = json!({ "incarnation": log.reader().incarnation(), "visible": sealed });
        let body = body.to_string();
        write!(client, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len())
            .expect("an answer");
    });
    let output = upload(folder.path(), &http.to_string(), &[]);
    assert_eq!(output.status.code(), Some(0), "{}", said(&output));
    answering.join().expect("the agent has answered");
    let done: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!(done["archived"], json!(sealed), "{done}");
    let missed = format!("removed records 1 to {} ", kept.get() - 1);
    assert!(said(&output).contains(&missed), "{}", said(&output));
}
