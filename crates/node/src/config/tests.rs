mod files;

use std::path::Path;
use std::time::Duration;

use super::*;
use crate::cluster::{AckWhen, MemberName};

const FILE: &str = "/etc/plimsoll/p.toml";
const CLUSTER: &str =
    "[cluster]\nname = \"orders\"\nsecret_env = \"SECRET\"\n[http]\ntoken_env = \"TOKEN\"\n";
const AGENT: &str = r#"
[agent]
name = "s1"
data_dir = "s1"
listen = "127.0.0.1:7001"
http = "127.0.0.1:7002"
coordinators = ["127.0.0.1:7100"]
"#;
const SERVER: &str = "[agent.server]\npassword_env = \"PASSWORD\"\n";
const COORDINATOR: &str = r#"
[coordinator]
data_dir = "c"
listen = "127.0.0.1:7100"
http = "127.0.0.1:7101"
source = "s1"
tolerate = 1
members = [
  { name = "s1", listen = "127.0.0.1:7001" },
  { name = "w1", listen = "127.0.0.1:7021", witness = true },
]
"#;
const ROUTER: &str = r#"
[router]
listen = "127.0.0.1:6446"
coordinators = ["127.0.0.1:7100"]
users = [{ name = "app", password_env = "PASSWORD" }]
"#;

fn parse(text: &str) -> Result<Config, Error> {
    Config::parse(text, Path::new(FILE), &|name| match name {
        "SECRET" => Some("0123456789abcdef".to_owned()),
        "TOKEN" => Some("a-token-of-the-tests".to_owned()),
        "TWO" => Some("fedcba9876543210\n0123456789abcdef\r\n0123456789abcdef".to_owned()),
        "SHORT_LINE" => Some("0123456789abcdef\nx\n0123456789abcdef".to_owned()),
        "MANY" => Some("0123456789abcdef\n".repeat(3) + "0123456789abcdef"),
        "SPACE" => Some("0123456789 abcdef".to_owned()),
        "PASSWORD" => Some("hunter2".to_owned()),
        "SHORT" => Some("hunter2".to_owned()),
        _ => None,
    })
}

fn whole() -> String {
    [CLUSTER, AGENT, SERVER, COORDINATOR].concat()
}

#[test]
fn the_whole_file_fills_every_role_and_default() {
    let config = parse(&whole()).unwrap();
    let agent = config.agent.as_ref().unwrap();
    assert_eq!(agent.log_dir(), Path::new("/etc/plimsoll/s1/log"));
    assert_eq!(agent.segment_bytes, 64 << 20);
    assert_eq!(agent.recompress_after, Some(Duration::from_secs(3600)));
    let server = agent.server().unwrap();
    assert_eq!((server.connection.host.as_str(), server.connection.port), ("127.0.0.1", 3306));
    assert_eq!(server.connection.password.reveal(), "hunter2");
    assert_eq!((&server.start, server.max_transaction_bytes), (&StartAt::Current, 256 << 20));
    assert!(server.server_id >= 1 << 31);
    let coordinator = config.coordinator.as_ref().unwrap();
    assert_eq!((coordinator.tolerate, coordinator.ack), (1, AckWhen::Flushed));
    assert_eq!(coordinator.timestamps, 1);
    assert!(!format!("{config:?}").contains("hunter2"), "a secret shows in Debug");
}

#[test]
fn recompression_is_after_a_delay_or_never() {
    let with = |text: &str| whole().replace("[agent.server]", &format!("{text}\n[agent.server]"));
    for (text, after) in [("2m", Some(Duration::from_secs(120))), ("off", None), ("never", None)] {
        let config = parse(&with(&format!("recompress_after = {text:?}"))).unwrap();
        assert_eq!(config.agent.unwrap().recompress_after, after);
    }
    let error = parse(&with("recompress_after = \"soon\"")).unwrap_err().to_string();
    assert!(["soon", "500ms", "never"].iter().all(|word| error.contains(word)), "{error}");
}

#[test]
fn an_open_port_must_be_explicit_and_on_loopback() {
    let open = whole().replace("token_env = \"TOKEN\"", "open = true");
    let access = parse(&open).unwrap().http.unwrap();
    assert_eq!(access.scheme(), "https");
    assert_eq!(HttpAccess { own_https: None, ..access }, HttpAccess::default());
    for far in ["10.0.0.1:7002", "0.0.0.0:7002", "s1.example:7002", "[::]:7002"] {
        let error = parse(&open.replace("127.0.0.1:7002", far)).unwrap_err().to_string();
        assert!(error.contains("agent.http: ") && error.contains("loopback"), "{error}");
    }
    for near in ["localhost:7002", "[::1]:7002", "127.1.2.3:7002"] {
        assert!(parse(&open.replace("127.0.0.1:7002", near)).is_ok(), "{near}");
    }
    let error = parse(&open.replace("127.0.0.1:7101", "10.0.0.1:7101")).unwrap_err().to_string();
    assert!(error.contains("coordinator.http: "), "{error}");
}

#[test]
fn a_secret_file_has_one_secret_per_line() {
    let config = parse(&whole().replace("\"SECRET\"", "\"TWO\"")).unwrap();
    let secrets = config.cluster.secrets;
    let texts: Vec<&str> = secrets.iter().map(Secret::reveal).collect();
    assert_eq!(texts, ["fedcba9876543210", "0123456789abcdef", "0123456789abcdef"]);
}

#[test]
fn the_example_is_good() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("secret"), "0123456789abcdef\n").unwrap();
    std::fs::write(folder.path().join("password"), "p\n").unwrap();
    std::fs::write(folder.path().join("app.password"), "a\n").unwrap();
    std::fs::write(folder.path().join("http-token"), "0123456789abcdef\n").unwrap();
    let file = folder.path().join("plimsoll.toml");
    std::fs::write(&file, EXAMPLE).unwrap();
    let config = Config::load(&file).unwrap();
    assert_eq!(config.agent.unwrap().server().unwrap().connection.password.reveal(), "p");
    assert_eq!(config.coordinator.unwrap().timestamps, 3);
    let router = config.router.unwrap();
    let [user] = &router.users[..] else { panic!("{router:?}") };
    assert_eq!((user.server_user.as_str(), user.server_password.reveal()), ("app", "a"));
}

#[test]
fn a_router_needs_users_that_differ() {
    let with = |from: &str, to: &str| parse(&[CLUSTER, ROUTER].concat().replace(from, to));
    let router = with("", "").unwrap().router.unwrap();
    assert_eq!((router.connections, router.max_wait), (1000, Duration::from_secs(10)));
    assert!(!format!("{router:?}").contains("hunter2"), "a secret shows in Debug");
    let user = "{ name = \"app\", password_env = \"PASSWORD\" }";
    for (from, to, word) in [
        (user, "", "is empty"),
        (user, &format!("{user}, {user}"), "twice"),
        ("name = \"app\"", "name = \"\"", "write the account's name"),
        ("6446", "0", "not a valid address"),
        ("[router]", "[router]\nserver_tls = \"verify-ca\"", "server_tls_ca"),
    ] {
        let error = with(from, to).unwrap_err().to_string();
        assert!(error.contains(word), "{to}: {error}");
    }
}

/// The example's commented-out keys are keys too.
#[test]
fn the_example_names_every_key() {
    let schema: serde_json::Value = serde_json::from_str(&schema()).unwrap();
    let mut tables: Vec<_> = schema["$defs"].as_object().unwrap().values().collect();
    tables.push(&schema);
    for table in tables {
        for key in table["properties"].as_object().into_iter().flatten().map(|(key, _)| key) {
            let named = [format!("{key} = "), format!("[{key}]"), format!(".{key}]")];
            assert!(named.iter().any(|text| EXAMPLE.contains(text)), "{key} is not in the example");
        }
    }
}

#[test]
fn the_schema_on_disk_is_the_one_of_the_code() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../schemas/config.schema.json");
    let stored = std::fs::read_to_string(path).unwrap();
    assert!(stored == schema(), "run: plimsoll config schema > schemas/config.schema.json");
}

#[test]
fn an_unknown_key_is_named_with_its_line_and_no_value() {
    let text = [CLUSTER, AGENT, "[agent.server]\npassword = \"hunter2\"\n"].concat();
    let error = parse(&text).unwrap_err().to_string();
    assert!(error.contains("p.toml:14: ") && error.contains("password"), "{error}");
    assert!(!error.contains("hunter2"), "{error}");
}

/// Each case has a text in the file, its replacement, and the key and a word of the expected error.
#[test]
fn an_invalid_value_is_refused_with_its_key_and_the_fix() {
    #[rustfmt::skip]
    let cases = [
        ("\"SECRET\"", "\"SHORT_LINE\"", "cluster.secret_env", "at least 16"),
        ("\"SECRET\"", "\"MANY\"", "cluster.secret_env", "4 lines"),
        ("\"TOKEN\"", "\"SHORT\"", "http.token_env", "at least 16"),
        ("\"TOKEN\"", "\"SPACE\"", "http.token_env", "without spaces"),
        ("[http]\ntoken_env = \"TOKEN\"\n", "", "http", "no credential"),
        ("token_env = \"TOKEN\"", "", "http", "no credential"),
        ("token_env = \"TOKEN\"", "tls = { cert = \"c\", key = \"k\" }", "http", "no credential"),
        ("token_env = \"TOKEN\"", "token_env = \"TOKEN\"\nopen = true", "http.open", "remove"),
        ("name = \"orders\"", "name = \"or ders\"", "cluster.name", "letters"),
        ("\"SECRET\"", "\"SHORT\"", "cluster.secret_env", "at least 16"),
        ("\"SECRET\"", "\"NONE\"", "cluster.secret_env", "NONE"),
        ("secret_env = \"SECRET\"", "secret_file = \"/nowhere/s\"", "cluster.secret_file", "/nowhere/s"),
        ("secret_env = \"SECRET\"", "", "cluster.secret_file", "exactly one"),
        ("password_env = \"PASSWORD\"", "", "agent.server.password_file", "exactly one"),
        ("listen = \"127.0.0.1:7001\"\nhttp", "listen = \"7001\"\nhttp", "agent.listen", "host:port"),
        ("http = \"127.0.0.1:7002\"", "http = \"127.0.0.1:7001\"", "agent.http", "agent.listen"),
        ("http = \"127.0.0.1:7101\"", "http = \"127.0.0.1:7002\"", "coordinator.http", "agent.http"),
        ("coordinators = [\"127.0.0.1:7100\"]", "coordinators = []", "agent.coordinators", "empty"),
        ("tolerate = 1", "timestamps = 2", "coordinator.timestamps", "odd"),
        ("tolerate = 1", "timestamps = 3", "coordinator.timestamps", "2 members"),
        ("[agent.server]", "segment = \"1KiB\"\n[agent.server]", "agent.segment", "64KiB"),
        ("[agent.server]", "keep_age = \"1ms\"\n[agent.server]", "agent.keep_age", "1s"),
        ("[agent.server]", "keep_free = \"1KiB\"\n[agent.server]", "agent.keep_free", "64KiB"),
        ("[agent.server]", "[agent.server]\nsocket = \"\"", "agent.server.socket", "@@socket"),
        ("[agent.server]", &format!("[agent.server]\nsocket = \"/{}\"", "s".repeat(107)), "agent.server.socket", "107 bytes"),
        ("[agent.server]", "[agent.server]\ndatabase = \"shop\"", "agent.server.database", "external = true"),
        ("[agent.server]", "[agent.server]\nport = 0", "agent.server.port", "1"),
        ("[agent.server]", "[agent.server]\nfallback_port = 3306", "agent.server.fallback_port", "own port"),
        ("[agent.server]", "[agent.server]\nstart = \"now\"", "agent.server.start", "current"),
        ("[agent.server]", "[agent.server]\nserver_id = 0", "agent.server.server_id", "between"),
        ("[agent.server]", "[agent.server]\ntls = \"verify-ca\"", "agent.server.tls_ca", "verify-ca"),
        ("[agent.server]", "[agent.server]\ntls_ca = \"x\"", "agent.server.tls_ca", "verify-full"),
        ("[agent.server]", "[agent.server]\nheartbeat = \"1ms\"", "agent.server.heartbeat", "100ms"),
        ("source = \"s1\"", "source = \"s9\"", "coordinator.source", "members"),
        ("source = \"s1\"", "source = \"w1\"", "coordinator.source", "witness"),
        ("tolerate = 1", "tolerate = 2", "coordinator.tolerate", "needs 3 members"),
        ("tolerate = 1", "ack = \"applied\"", "coordinator.ack", "2 members with a server"),
        ("tolerate = 1", "domains = 0", "coordinator.domains", "between 1"),
        ("tolerate = 1", "domains = 2", "coordinator.domains", "\"s1\" has none"),
        ("data_dir = \"c\"", "", "coordinator.data_dir", "coordinator.etcd"),
        ("data_dir = \"c\"", "etcd = { endpoints = [\"e1:2379\"] }", "coordinator.etcd.endpoints", "http://"),
        ("data_dir = \"c\"", "etcd = { endpoints = [] }", "coordinator.etcd.endpoints", "empty"),
        ("name = \"w1\"", "name = \"s1\"", "coordinator.members", "twice"),
        ("127.0.0.1:7021", "127.0.0.1:7001", "coordinator.members", "\"s1\""),
        ("name = \"s1\"\ndata", "name = \"w1\"\ndata", "agent.name", "witness"),
        ("name = \"s1\"\ndata", "name = \"s7\"\ndata", "agent.name", "members"),
    ];
    for (from, to, key, word) in cases {
        let text = whole().replacen(from, to, 1);
        assert_ne!(text, whole(), "{from} is not in the file");
        let error = parse(&text).expect_err(key).to_string();
        assert!(error.starts_with(&format!("{FILE}: {key}: ")), "{to}: {error}");
        assert!(error.contains(word), "{to}: {error}");
    }
}

#[test]
fn failure_domains_become_part_of_the_quorum_policy() {
    let with = |first: &str, second: &str, ack: &str| {
        let text = whole().replace("tolerate = 1", &format!("domains = 2\nack = \"{ack}\""));
        let text = text.replace("7001\" }", &format!("7001\", domain = \"{first}\" }}"));
        parse(&text.replace("witness = true", &format!("witness = true, domain = \"{second}\"")))
    };
    let rule = with("a", "b", "flushed").unwrap().coordinator.unwrap().rule();
    assert_eq!((rule.members(), rule.domains()), (2, 2));
    let domain = |member| Some(rule.domain(&MemberName::new(member).unwrap())?.as_str());
    assert_eq!((domain("s1"), domain("w1")), (Some("a"), Some("b")));
    let error = with("a", "a", "flushed").unwrap_err().to_string();
    assert!(error.contains("coordinator.domains: is 2") && error.contains("1 failure"), "{error}");
    assert!(with("a", "b c", "flushed").unwrap_err().to_string().contains("b c"));
    // One server only: a witness applies nothing.
    let error = with("a", "b", "applied").unwrap_err().to_string();
    assert!(error.contains("coordinator.ack"), "{error}");
}

#[test]
fn several_coordinators_share_an_etcd_and_are_found() {
    let etcd = r#"etcd = { endpoints = ["http://e1:2379/", "https://e2:2379"], user = "p", password_env = "PASSWORD" }"#;
    let text = whole().replace("data_dir = \"c\"", etcd);
    let store = parse(&text).unwrap().coordinator.unwrap().store;
    let StoreConfig::Etcd(store) = store else { panic!("{store:?}") };
    assert_eq!(store.endpoints, ["http://e1:2379", "https://e2:2379"]);
    assert_eq!(store.login, Some(("p".to_owned(), Secret::new("hunter2"))));
    let nowhere = text.replace("http = \"127.0.0.1:7101\"", "http = \"0.0.0.0:7101\"");
    let error = parse(&nowhere).unwrap_err().to_string();
    assert!(error.contains("coordinator.http") && error.contains("reach"), "{error}");
}

#[test]
fn a_role_without_its_table_says_so() {
    let config = parse(CLUSTER).unwrap();
    let error = config.into_agent().unwrap_err().to_string();
    assert!(error.contains("[agent]"), "{error}");
}

#[test]
fn a_witness_needs_no_server() {
    let agent = parse(&[CLUSTER, AGENT].concat()).unwrap().into_agent().unwrap();
    assert!(agent.server().is_none());
}

#[test]
fn the_reference_on_disk_is_the_one_of_the_code() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/configuration.md");
    let stored = std::fs::read_to_string(path).unwrap();
    assert!(
        stored == reference(),
        "run: plimsoll reference config > docs/reference/configuration.md"
    );
    assert!(stored.contains(&format!("```toml\n{EXAMPLE}```")));
    let schema: serde_json::Value = serde_json::from_str(&schema()).unwrap();
    // `router.tls` and `agent.binlog.tls` share one definition.
    let tables =
        schema["$defs"].as_object().unwrap().values().chain([&schema["$defs"]["RawRouterTls"]]);
    let keys = tables.filter_map(|table| table["properties"].as_object()).flatten();
    assert_eq!(stored.lines().filter(|line| line.starts_with("| `")).count(), keys.count());
}

#[test]
fn never_switches_a_limit_off_and_is_refused_elsewhere() {
    let with = |table: &str, line: &str| {
        let text = whole() + ROUTER + "[router.query]\nhttp = \"127.0.0.1:7301\"\n";
        parse(&text.replace(&format!("[{table}]"), &format!("[{table}]\n{line}")))
    };
    let keep = |lines| with("agent", lines).unwrap().agent.unwrap().keep;
    assert_eq!(
        keep("keep_age = 'never'\nkeep_bytes = 'OFF'\nkeep_free = 'never'"),
        Keep::default()
    );
    let age = Some(Duration::from_secs(7 * 86_400));
    let typed = Keep { age, bytes: Some(100_000_000_000), free: Some(1 << 20) };
    assert_eq!(keep("keep_age = '7d'\nkeep_bytes = '100GB'\nkeep_free = 1048576"), typed);
    assert_eq!(with("router", "idle = 'never'").unwrap().router.unwrap().idle, Duration::MAX);
    let router = with("router.query", "max_statement = 'never'").unwrap().router.unwrap();
    assert_eq!(router.query.unwrap().max_statement, Duration::ZERO);
    let coordinator = with("coordinator", "agent_grace = 'never'").unwrap().coordinator.unwrap();
    assert_eq!(coordinator.agent_grace, Duration::MAX);
    for (table, line, why) in [
        ("agent", "segment = 'never'", "cannot be switched off"),
        ("coordinator", "silence = 'off'", "cannot be switched off"),
        ("agent", "keep_age = '1M'", "m for minutes"),
        ("agent", "keep_age = 7", "invalid duration \"7\""),
    ] {
        let error = with(table, line).unwrap_err().to_string();
        assert!(error.contains(why), "{line}: {error}");
    }
}

#[test]
fn the_socket_replaces_only_the_servers_own_address() {
    let text = whole().replace("[agent.server]", "[agent.server]\nsocket = 'run/my.sock'");
    let own = parse(&text).unwrap().agent.unwrap().server().unwrap().connection.clone();
    assert_eq!((own.host.as_str(), own.port), ("127.0.0.1", 3306));
    let copy = ServerConfig { fallback_port: None, ..own.clone() };
    assert_eq!(copy.socket(), Some(Path::new("/etc/plimsoll/run/my.sock")));
    assert_eq!(own.socket_for(33062), None);
    assert_eq!(ServerConfig { host: "db2".to_owned(), ..own.clone() }.socket(), None);
    assert_eq!(ServerConfig { port: 3307, ..own }.socket(), None);
}
