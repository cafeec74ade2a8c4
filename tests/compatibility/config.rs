//! Configuration files of the releases load, and their values and defaults mean the same.

use std::process::Command;
use std::time::Duration;

use plimsoll::cluster::AckWhen;
use plimsoll::config::{
    Backend, Config, DefaultLevel, Keep, Promote, StartAt, StoreConfig, TlsMode, TypeOverride,
};
use plimsoll_node::cluster_ca::{CaSeeds, ClusterCa};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;

use super::fixture::{FIRST, RELEASES, SECOND, THIRD, released};
use crate::support::Result;
use crate::support::playground::PLIMSOLL;

const MIB: u64 = 1 << 20;
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);

fn load(name: &str) -> Config {
    Config::load(&released(FIRST, "config").join(name)).expect("the released file loads")
}

#[test]
fn config_check_accepts_every_file() {
    let variables = ["CLUSTER_SECRET", "HTTP_TOKEN", "PASSWORD"];
    let files = RELEASES.map(|release| released(release, "config").read_dir().unwrap());
    let files = files.into_iter().flatten().map(|entry| entry.unwrap().path());
    let files: Vec<_> = files.filter(|file| file.extension() == Some("toml".as_ref())).collect();
    assert_eq!(files.len(), 16);
    for file in files {
        let mut check = Command::new(PLIMSOLL);
        check.args(["config", "check"]).arg(&file);
        let done =
            check.envs(variables.map(|name| (name, "from-the-environment"))).output().unwrap();
        assert!(done.status.success(), "{file:?}: {}", String::from_utf8_lossy(&done.stderr));
    }
}

#[test]
fn secrets_keep_their_values() {
    let config = load("files.toml");
    let secrets: Vec<&str> = config.cluster.secrets.iter().map(|secret| secret.reveal()).collect();
    assert_eq!(secrets, ["the-current-cluster-secret", "the-previous-cluster-secret"]);
    assert_eq!(config.http.unwrap().tokens[0].reveal(), "an-http-bearer-token");
    let server = config.agent.unwrap().server().unwrap().clone();
    assert_eq!(server.connection.password.reveal(), " spaces count ");
    let web = &config.router.unwrap().users[1];
    assert_eq!(web.password.reveal(), "app-password");
    assert_eq!((&*web.server_user, web.server_password.reveal()), ("www", " spaces count "));
}

#[test]
fn values_and_units_mean_the_same() {
    let config = load("files.toml");
    let agent = config.agent.unwrap();
    assert_eq!((agent.segment_bytes, agent.recompress_after), (131_072, Some(90 * MINUTE)));
    let keep = Keep { age: Some(168 * HOUR), bytes: Some(100 << 30), free: Some(512 << 10) };
    assert_eq!(agent.keep, keep);
    let server = agent.server().unwrap().clone();
    assert_eq!((server.server_id, server.replica_binlog), (4001, true));
    assert_eq!(server.start, StartAt::Position(wal::BinlogPosition::new("binlog.000007", 4)));
    assert_eq!(server.heartbeat, Duration::from_millis(250));
    assert_eq!(server.max_transaction_bytes, 32 * MIB);
    let ca = released(FIRST, "config/server-ca.pem");
    assert_eq!(server.connection.tls, TlsMode::VerifyFull { ca: ca.clone() });

    let coordinator = config.coordinator.unwrap();
    assert!(matches!(coordinator.store, StoreConfig::Etcd(_)));
    assert_eq!((coordinator.tolerate, coordinator.domains, coordinator.timestamps), (2, 2, 5));
    assert_eq!((coordinator.ack, coordinator.promote), (AckWhen::Applied, Promote::Manual));
    assert_eq!(coordinator.silence, Duration::from_millis(750));
    assert_eq!((coordinator.agent_grace.as_secs(), coordinator.promote_pause), (20, 2 * MINUTE));

    let router = config.router.unwrap();
    assert_eq!((router.connections, router.idle, router.max_wait.as_millis()), (500, HOUR, 1500));
    assert_eq!(router.server_tls, TlsMode::VerifyCa { ca });
    let query = router.query.unwrap();
    assert_eq!((query.connections, query.max_statement), (8, 5 * MINUTE));
    assert_eq!((query.transaction_idle.as_secs(), query.keep_answers), (45, 48 * HOUR));
}

#[test]
fn the_keys_of_the_second_release_mean_the_same() {
    let load = |name| Config::load(&released(SECOND, "config").join(name)).unwrap();
    let (config, bounded) = (load("mysql.toml"), DefaultLevel::Bounded(Duration::from_secs(2)));
    let (agent, router) = (config.agent.unwrap(), config.router.unwrap());
    let socket = agent.server().unwrap().connection.socket();
    assert_eq!(socket, Some("/run/mysqld/mysqld.sock".as_ref()));
    assert_eq!(router.consistency_of("app"), DefaultLevel::Strong);
    assert_eq!(router.consistency_of("reports"), bounded);
    assert!(!router.self_signed_tls && !router.transactions_on_replicas);
    assert_eq!(router.http.unwrap().0, "0.0.0.0:7300");
    let query = router.query.unwrap();
    assert_eq!(query.consistency, bounded);
    assert_eq!(query.access.trusted_origins[0].authority(), "app.example");
    assert_eq!(query.access.read_tokens[0].reveal(), "a-read-only-bearer-token");

    let backend = |name| load(name).agent.unwrap().backend;
    let Backend::Postgres(server) = backend("postgres.toml") else { panic!("no server") };
    assert_eq!((server.connection.port, &*server.database), (5433, "admin"));
    assert_eq!(server.stop_command.as_deref(), Some("pg_ctlcluster 15 main stop"));
    let Backend::PostgresReplica(replica) = backend("postgres-replica.toml") else {
        panic!("no replica")
    };
    assert_eq!((replica.max_copy_rate, &*replica.exclude[0]), (Some(50 << 20), "shop.sessions"));
    assert_eq!(replica.types["shop.orders.paid"], TypeOverride::Boolean);
}

#[test]
fn defaults_are_the_same_unless_the_changelog_has_a_step() {
    let config = load("defaults.toml");
    let agent = config.agent.unwrap();
    assert_eq!(agent.log_dir(), released(FIRST, "config/s1/log"));
    assert_eq!((agent.segment_bytes, agent.recompress_after), (64 * MIB, Some(HOUR)));
    assert_eq!(agent.keep, Keep { age: None, bytes: None, free: Some(1 << 30) });
    let server = agent.server().unwrap().clone();
    assert_eq!((server.start, server.replica_binlog), (StartAt::Current, false));
    assert_eq!((server.heartbeat.as_millis(), server.max_transaction_bytes), (1000, 256 * MIB));
    let login = server.connection;
    assert_eq!((&*login.host, login.port, &*login.user), ("127.0.0.1", 3306, "plimsoll"));
    assert_eq!(login.tls, TlsMode::Auto);

    let coordinator = config.coordinator.unwrap();
    assert_eq!((coordinator.tolerate, coordinator.domains, coordinator.timestamps), (1, 1, 3));
    assert_eq!((coordinator.ack, coordinator.promote), (AckWhen::Flushed, Promote::Auto));
    assert_eq!((coordinator.silence.as_millis(), coordinator.rebalance), (600, false));
    assert_eq!((coordinator.agent_grace.as_secs(), coordinator.promote_pause.as_secs()), (10, 5));

    let router = config.router.unwrap();
    assert_eq!((router.connections, router.idle, router.max_wait.as_secs()), (1000, 8 * HOUR, 10));
    let query = router.query.unwrap();
    assert_eq!((&*query.user, query.connections, query.max_statement), ("app", 32, MINUTE));
    assert_eq!((query.transaction_idle.as_secs(), query.keep_answers), (30, 24 * HOUR));
}

/// Clients keep the output of `plimsoll config ca`.
#[test]
fn a_saved_cluster_ca_verifies_new_certificates() -> Result<()> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(released(THIRD, "config/cluster-ca.pem"))?)?;
    let provider = plimsoll_node::crypto::provider();
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), provider).build()?;
    let cluster = Config::load(&released(THIRD, "config/mysql.toml"))?.cluster;
    let chain = ClusterCa::derive(&CaSeeds::of(&cluster))?.issue(["db1".to_owned()])?.chain();
    verifier.verify_client_cert(&chain[0], &chain[1..], UnixTime::now())?;
    Ok(())
}
