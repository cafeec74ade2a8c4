//! Configuration and secret files as editors save them.

use crate::config::{Config, EXAMPLE, Error, Secret};

const SECRET: &str = "0123456789abcdef";

/// Loads the example with one of its files replaced.
fn load_with(name: &str, bytes: impl AsRef<[u8]>) -> Result<Config, Error> {
    let folder = tempfile::tempdir().unwrap();
    let write = |name, bytes: &[u8]| std::fs::write(folder.path().join(name), bytes).unwrap();
    for name in ["secret", "password", "app.password", "http-token"] {
        write(name, SECRET.as_bytes());
    }
    write("archive.env", b"");
    write("plimsoll.toml", EXAMPLE.replace("# archive", "archive").as_bytes());
    write(name, bytes.as_ref());
    Config::load(&folder.path().join("plimsoll.toml"))
}

fn utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(unit).collect()
}

fn variants(line: &str) -> Vec<Vec<u8>> {
    let ends = ["\r\n", " \n", "\t", "\n\n", "\r\n\r\n", "\n \n"];
    let mut all = ends.map(|end| format!("{line}{end}").into_bytes()).to_vec();
    all.push(format!("\u{feff}{line}\r\n").into_bytes());
    all.push(utf16(&format!("{line}\r\n"), u16::to_le_bytes));
    all.push(utf16(&format!("{line}\r\n"), u16::to_be_bytes));
    all
}

#[test]
fn a_configuration_may_have_a_bom_crlf_or_utf16() {
    let crlf = EXAMPLE.replace('\n', "\r\n");
    for bytes in [format!("\u{feff}{crlf}").into_bytes(), utf16(&crlf, u16::to_le_bytes)] {
        assert_eq!(load_with("plimsoll.toml", bytes).unwrap().cluster.name, "orders");
    }
    let error = load_with("plimsoll.toml", &utf16(&crlf, u16::to_le_bytes)[2..]).unwrap_err();
    assert!(error.to_string().contains("UTF-16"), "{error}");
}

#[test]
fn tokens_and_archive_credentials_lose_their_invisible_characters() {
    for bytes in variants(SECRET) {
        let config = load_with("http-token", &bytes).unwrap();
        assert_eq!(config.http.unwrap().tokens, [Secret::new(SECRET)], "{bytes:?}");
    }
    for bytes in variants("AWS_REGION=eu") {
        let archive = load_with("archive.env", &bytes).unwrap().agent.unwrap().archive.unwrap();
        assert_eq!(archive.options, [("AWS_REGION".to_owned(), Secret::new("eu"))], "{bytes:?}");
    }
    let error = load_with("http-token", format!("{:16}", "short")).unwrap_err().to_string();
    assert!(error.contains("has 5 bytes"), "{error}");
}

#[test]
fn a_cluster_secret_keeps_its_value_and_matches_a_clean_copy() {
    let handshake = |bytes: &[u8]| load_with("secret", bytes).unwrap().cluster.handshake_secrets();
    for bytes in variants(SECRET) {
        assert!(handshake(&bytes).contains(&Secret::new(SECRET)), "{bytes:?}");
    }
    for written in [format!("\u{feff}{SECRET}"), format!("{SECRET} ")] {
        assert_eq!(handshake(written.as_bytes()), [Secret::new(&written), Secret::new(SECRET)]);
        assert_eq!(load_with("secret", written).unwrap().warnings().len(), 1);
    }
    let padded = format!("{:16}", "short");
    assert_eq!(handshake(padded.as_bytes()), [Secret::new(padded)], "a guessable one is not added");
    assert!(load_with("secret", "\n\n").unwrap_err().to_string().contains("has 0 bytes"));
}

#[test]
fn mistakes_beside_a_postgresql_server_are_named() {
    let folder = tempfile::tempdir().unwrap();
    let write = |name, text: &str| std::fs::write(folder.path().join(name), text).unwrap();
    write("secret", SECRET);
    write("password", "hunter2 \n");
    let warnings = |tables: &str| {
        let agent = "[agent]\nname = 'a'\ndata_dir = 'data'\nlisten = '127.0.0.1:1'\nhttp = '127.0.0.1:3'\ncoordinators = ['c:1']";
        write(
            "p.toml",
            &format!(
                "[cluster]\nname = 'c'\nsecret_file = 'secret'\n[http]\nopen = true\n{agent}\n{tables}"
            ),
        );
        Config::load(&folder.path().join("p.toml")).unwrap().warnings().concat()
    };
    let replica = "[agent.postgres]\npassword_file = 'password'\ndatabase = 'app'\n";
    let server = "[agent.postgres_server]\npassword_file = 'password'\ndata_directory = 'pg'\n";
    let router = "[router]\nlisten = '127.0.0.1:2'\ncoordinators = ['c:1']\nusers = [{ name = 'u', password_file = 'secret' }]";
    assert!(warnings(replica).contains("agent.postgres ends with a space"));
    assert!(warnings(server).contains("agent.postgres_server ends with a space"));
    assert!(warnings(&format!("{server}{router}")).contains("remove [router]"));
    assert!(!warnings(&format!("{replica}{router}")).contains("remove [router]"));
}

#[test]
fn a_password_keeps_its_value_and_the_stray_character_is_named() {
    for (bytes, value, named) in [
        (&b"hunter2\r\n"[..], "hunter2", None),
        (&utf16("hunter2\r\n", u16::to_le_bytes), "hunter2", None),
        (b"\xef\xbb\xbfhunter2\n", "\u{feff}hunter2", Some("byte order mark")),
        (b"hunter2 \n", "hunter2 ", Some("ends with a space")),
        (b"hunter2\n\n", "hunter2\n", Some("blank last line")),
        (b"h\0u\0", "h\0u\0", Some("UTF-16")),
    ] {
        let config = load_with("password", bytes).unwrap();
        let warnings = config.warnings().concat();
        assert!(named.map_or(warnings.is_empty(), |why| warnings.contains(why)), "{warnings}");
        assert!(!warnings.contains("hunter2"), "{warnings}");
        assert_eq!(config.agent.unwrap().server().unwrap().connection.password.reveal(), value);
    }
    let error = load_with("password", b"caf\xe9").unwrap_err().to_string();
    assert!(error.contains("not valid UTF-8"), "{error}");
}

#[test]
fn a_pem_file_may_have_a_bom() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("ca.pem");
    let pem = include_str!("../../wire/testdata/ca.pem").replace('\n', "\r\n");
    std::fs::write(&file, format!("\u{feff}{pem}{pem}")).unwrap();
    assert_eq!(crate::certificate::chain(&file).unwrap().len(), 2);
}
