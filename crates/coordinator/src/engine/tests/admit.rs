//! The source's engine decides the log format, and which agents may be members.

use plimsoll_node::cluster::LogFormat;
use plimsoll_replication::report::ServerAddress;

use super::*;

const POSTGRES: Option<&str> = Some("postgresql");
const MYSQL: Option<&str> = None;

impl Rig {
    /// The reply.
    fn register_server(&mut self, index: usize, flavor: Option<&str>) -> String {
        let flavor = flavor.map(str::to_owned);
        let server = Some(ServerAddress { host: "db".to_owned(), port: 1, flavor, uuid: None });
        let commands = self.register_with(Registration { server, ..registration(index, 1, None) });
        commands.into_iter().find(|command| command != "save").unwrap()
    }

    fn is_registered(&self, index: usize) -> bool {
        self.engine.registered().contains_key(&name(index))
    }
}

#[test]
fn a_postgres_source_raises_the_format_and_those_who_came_before_it_must_fit() {
    let mut rig = Rig::new(4, 2);
    let log_formats = LogFormats { oldest: LogFormat::FIRST, newest: LogFormat::ZSTD };
    let older = Registration { log_formats, ..registration(3, 1, None) };
    assert_eq!(
        [rig.register_server(1, POSTGRES), rig.register_server(2, MYSQL)],
        ["registered"; 2]
    );
    rig.register_with(older.clone());
    assert_eq!((rig.engine.state().log_format, rig.is_registered(3)), (LogFormat::ZSTD, true));
    assert_eq!(rig.register_server(0, POSTGRES), "registered");
    assert_eq!([0, 1, 2, 3].map(|index| rig.is_registered(index)), [true, true, false, false]);
    rig.restart();
    assert_eq!(rig.engine.view(1).log_format, LogFormat::WAL);
    assert!(rig.register_with(older)[0].contains("cannot read the active log format 3"));
    for index in [0, 2] {
        assert!(rig.register_server(index, MYSQL).contains("has a MySQL or MariaDB server"));
    }
    assert!(rig.register(3, 1).contains(&"registered".to_owned()), "a witness");
    assert_eq!(described(&rig.handle(Event::AsksFinalize { asker: Asker(1) })), ["3 in force"]);
}

#[test]
fn a_mysql_cluster_keeps_its_format_and_refuses_a_postgres_server() {
    let mut rig = Rig::new(3, 2);
    let refusal = "has [agent.postgres_server], but the source of this cluster is MySQL";
    assert_eq!(
        [rig.register_server(1, POSTGRES), rig.register_server(0, MYSQL)],
        ["registered"; 2]
    );
    assert!(!rig.is_registered(1));
    assert!(rig.register_server(1, POSTGRES).contains(refusal));
    assert_eq!([1, 2].map(|index| rig.register_server(index, MYSQL)), ["registered"; 2]);
    rig.granted(0, 1);
    rig.restart();
    for index in [0, 1] {
        assert!(rig.register_server(index, POSTGRES).contains(refusal));
    }
    assert_eq!(rig.engine.state().log_format, LogFormat::ZSTD);
}

#[test]
fn before_the_first_epoch_a_source_may_be_reconfigured_for_postgres() {
    let mut rig = Rig::new(1, 1);
    assert_eq!([MYSQL, POSTGRES].map(|flavor| rig.register_server(0, flavor)), ["registered"; 2]);
    assert_eq!(rig.engine.state().log_format, LogFormat::WAL);
}
