//! `plimsoll log archive` beside an agent whose retention removes segments.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::Path;

use serde_json::{Value, json};
use wal::{Log, LogOptions};

use super::{plimsoll, said};

#[test]
fn an_upload_goes_on_when_old_segments_are_removed_and_names_what_it_missed() {
    let folder = tempfile::tempdir().expect("a folder");
    let [dir, archive, config] =
        ["log", "archive", "p.toml"].map(|name| format!("{}/{name}", folder.path().display()));
    for made in [&dir, &archive] {
        fs::create_dir(made).expect("a folder");
    }
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("wal/tests/golden/v3");
    for file in fs::read_dir(golden).expect("golden files") {
        let file = file.expect("an entry");
        fs::copy(file.path(), Path::new(&dir).join(file.file_name())).expect("a copy");
    }
    let log = Log::open(Path::new(&dir), LogOptions::default()).expect("a log");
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
    fs::write(folder.path().join("secret"), "0123456789abcdef-0123456789").expect("a file");
    let text = format!(
        "[cluster]\nname = 'c'\nsecret_file = 'secret'\n[http]\nopen = true\n[agent]\nname = 'w1'\n\
         data_dir = '.'\nlisten = '127.0.0.1:1'\nhttp = '{http}'\ncoordinators = ['127.0.0.1:3']\n"
    );
    fs::write(&config, text).expect("a file");

    let url = format!("file://{archive}");
    let output = plimsoll(&["log", "archive", &dir, "--config", &config, "--to", &url, "--json"]);
    assert_eq!(output.status.code(), Some(0), "{}", said(&output));
    answering.join().expect("the agent has answered");
    let done: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!(done["archived"], json!(sealed), "{done}");
    let missed = format!("removed records 1 to {} ", kept.get() - 1);
    assert!(said(&output).contains(&missed), "{}", said(&output));
}
