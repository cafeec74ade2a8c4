//! Generated accounts: a client gets the same answer and privileges at the server, the router and the binlog port.

use std::collections::BTreeMap;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, DriverError, Error, SslOpts};
use tokio::net::{TcpListener, TcpSocket};

use super::tls::restart_with;
use crate::support::operator::{self, SOON};
use crate::support::random::Choices;
use crate::support::{
    Context, Flavor, Playground, Result, Signal, ensure, on_both_flavors, sql, wait,
};

on_both_flavors! {
    #[long] by_address,
    #[long] by_host_name,
    an_older_routers_accounts_keep_working,
}

const NAMES: usize = 40;
/// The router and the agent log in from the first.
const ADDRESSES: [&str; 4] = ["127.0.0.1", "127.0.0.2", "127.0.1.2", "127.9.0.2"];
#[rustfmt::skip]
const HOSTS: [&str; 21] = [
    "%", "%", "%", "localhost", "127.0.0.1", "127.0.0.2", "127.0.1.2", "127.%", "127.0.%", "127.0.0.%", "127.0._.2", "%.2",
    "127.%.2", "127.0.0._", "127.0.0.0/255.255.255.0", "127.0.0.0/255.255.0.0", "127.0.0.9/255.255.255.0", "127.0.0.0/16",
    "127.0.0.0/24", "127.0.0.9/24", "local%",
];
const GRANTS: [&str; 4] = ["USAGE ON *.*", "SELECT ON a.*", "SELECT ON b.t", "SELECT ON *.*"];
const PROBES: [&str; 3] = ["SELECT * FROM a.t", "SELECT * FROM b.t", "SELECT * FROM c.t"];
const STATES: [&str; 4] = ["ACCOUNT LOCK", "PASSWORD EXPIRE", "REQUIRE SSL", "REQUIRE X509"];
const PASSWORDS: [&str; 2] =
    ["one pässword", "a second password, which is longer than a hash of 32 bytes"];

/// The account that the server has chosen, and which of the [`PROBES`] it may run. `Err` has a refusal's message.
type Outcome = std::result::Result<(String, Vec<bool>), String>;

/// A port, as reached from each of the [`ADDRESSES`].
struct Entrance(BTreeMap<&'static str, u16>);

impl Entrance {
    async fn to(port: u16) -> Result<Entrance> {
        let mut relays = BTreeMap::new();
        for address in ADDRESSES {
            let relay = TcpListener::bind("127.0.0.1:0").await?;
            relays.insert(address, relay.local_addr()?.port());
            tokio::spawn(async move {
                while let Ok((mut client, _)) = relay.accept().await {
                    let socket = TcpSocket::new_v4()?;
                    socket.bind(format!("{address}:0").parse()?)?;
                    let mut server = socket.connect(([127, 0, 0, 1], port).into()).await?;
                    client.set_nodelay(true).and(server.set_nodelay(true))?;
                    tokio::spawn(async move {
                        tokio::io::copy_bidirectional(&mut client, &mut server).await
                    });
                }
                anyhow::Ok(())
            });
        }
        Ok(Entrance(relays))
    }

    /// The driver mangles an ed25519 challenge that ends with a zero byte, so only a repeated refusal counts.
    async fn verdict(&self, from: &str, login: (&str, &str, bool)) -> Result<Outcome> {
        for _ in 0..3 {
            if let admitted @ Ok(_) = self.log_in(from, login).await? {
                return Ok(admitted);
            }
        }
        self.log_in(from, login).await
    }

    async fn log_in(
        &self,
        from: &str,
        (user, password, tls): (&str, &str, bool),
    ) -> Result<Outcome> {
        let any = SslOpts::default()
            .with_danger_accept_invalid_certs(true)
            .with_danger_skip_domain_validation(true);
        let options =
            sql::options("127.0.0.1", self.0[from], user, password).ssl_opts(tls.then_some(any));
        let mut conn = match Conn::new(options).await {
            Err(Error::Server(error)) => return Ok(Err(error.message)),
            // MySQL asks for a random plugin if it has no such account.
            Err(Error::Driver(DriverError::UnknownAuthPlugin { name })) => return Ok(Err(name)),
            connected => connected.with_context(|| format!("{user} from {from}"))?,
        };
        let account: String =
            conn.query_first("SELECT CURRENT_USER()").await?.context("no account")?;
        let mut allowed = Vec::new();
        for probe in PROBES {
            allowed.push(match conn.query_drop(probe).await {
                Err(Error::Server(error)) if error.code == 1142 => false,
                done => done.map(|()| true)?,
            });
        }
        conn.disconnect().await?;
        Ok(Ok((account, allowed)))
    }
}

async fn start(flavor: Flavor, resolves_names: bool, keys: &str) -> Result<Playground> {
    let folder = tempfile::tempdir()?;
    let (cert, key) = (folder.path().join("cert.pem"), folder.path().join("key.pem"));
    let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
    std::fs::write(&cert, own.cert.pem())?;
    std::fs::write(&key, own.signing_key.serialize_pem())?;
    let files = [format!("ssl-cert={}", cert.display()), format!("ssl-key={}", key.display())];
    let mut arguments = vec!["--replicas", "0", "--witnesses", "1", "--routers", "1"];
    let options = files
        .iter()
        .map(String::as_str)
        .chain((flavor == Flavor::Mariadb).then_some("plugin-load-add=auth_ed25519"));
    arguments.extend(options.flat_map(|option| ["--server-option", option]));
    let play = Playground::start_with(flavor, &arguments).await?;
    if resolves_names {
        // On MySQL, a later `skip-name-resolve=OFF` would change only the variable.
        let file = play.dir().join("conf/s1.cnf");
        std::fs::write(&file, std::fs::read_to_string(&file)?.replace("skip-name-resolve", ""))?;
        operator::stop(&play, &["s1"], Signal::Terminate).await?;
        play.restart("s1").await?;
        let source = play.source()?;
        wait::until("the source takes writes", SOON, async || {
            ensure!(sql::number(&source, "SELECT @@read_only OR @@skip_name_resolve").await? == 0);
            Ok(())
        })
        .await?;
    }
    restart_with(&play, keys).await?;
    let mut admin = sql::connect(&play.source()?).await?;
    for name in ["a", "b", "c"] {
        admin
            .query_drop(format!(
                "CREATE DATABASE {name}; CREATE TABLE {name}.t (id INT PRIMARY KEY)"
            ))
            .await?;
    }
    // The agent's lookup skips the other accounts of a common host.
    let others: Vec<String> = (0..120).map(|number| format!("other{number}@'%'")).collect();
    admin.query_drop(format!("CREATE USER {}", others.join(", "))).await?;
    let router = play.router()?;
    wait::until("the router serves", SOON, async || {
        Ok(crate::servers::router::connect(&router).await?.query_drop(PROBES[0]).await?)
    })
    .await?;
    Ok(play)
}

/// Creates up to four accounts, which mostly agree. Returns their statements, and whether all are equal.
async fn create(
    admin: &mut Conn,
    flavor: Flavor,
    name: &str,
    choices: &mut Choices,
) -> Result<(Vec<String>, bool)> {
    let plugins = match flavor {
        Flavor::Mariadb => {
            ["VIA mysql_native_password USING PASSWORD('?')", "VIA ed25519 USING PASSWORD('?')"]
        }
        Flavor::Mysql => ["WITH caching_sha2_password BY '?'"; 2],
    };
    let mut pick = |count: usize| choices.pick(0..count as u64) as usize;
    let usual = [plugins[pick(3) / 2], PASSWORDS[pick(2)], GRANTS[pick(GRANTS.len())], ""];
    let mut accounts = BTreeMap::new();
    for _ in 0..=pick(4) {
        let mut account = usual;
        match pick(12) {
            0 => account[0] = plugins[pick(2)],
            1 => account[1] = PASSWORDS[pick(2)],
            2..5 => account[2] = GRANTS[pick(GRANTS.len())],
            5..8 => account[3] = STATES[pick(STATES.len())],
            _ => {}
        }
        accounts.insert(HOSTS[pick(HOSTS.len())], account);
    }
    let mut statements = Vec::new();
    for (host, [plugin, password, grant, state]) in &accounts {
        let (account, identified) = (format!("{name}@'{host}'"), plugin.replace('?', password));
        statements.push(format!(
            "CREATE USER {account} IDENTIFIED {identified} {state}; GRANT {grant} TO {account}"
        ));
    }
    admin.query_drop(statements.join(";")).await?;
    Ok((statements, accounts.values().all(|account| *account == usual)))
}

async fn by_address(flavor: Flavor) -> Result<()> {
    answers_agree(flavor, false).await
}

async fn by_host_name(flavor: Flavor) -> Result<()> {
    answers_agree(flavor, true).await
}

async fn answers_agree(flavor: Flavor, resolves_names: bool) -> Result<()> {
    let play = start(flavor, resolves_names, "").await?;
    let source = play.source()?;
    let server = Entrance::to(source.port).await?;
    let ours = [
        ("router", Entrance::to(play.router()?.port).await?),
        ("port", Entrance::to(source.binlog_port().port).await?),
    ];
    let (mut admin, mut choices) = (sql::connect(&source).await?, Choices::new("logins"));
    admin.query_drop("CREATE USER ''@'127.9.%'").await?;
    let (mut admitted, mut substituted) = (0, 0);
    for number in 0..NAMES {
        let name = format!("u{number}");
        let (statements, are_equal) = create(&mut admin, flavor, &name, &mut choices).await?;
        for password in PASSWORDS {
            let login = (name.as_str(), password, choices.pick(0..2) == 0);
            let from_us = server.verdict(ADDRESSES[0], login).await?;
            for from in ADDRESSES {
                let wanted = server.verdict(from, login).await?;
                for (place, entrance) in &ours {
                    let got = entrance.log_in(from, login).await?;
                    let is_right = match (&wanted, &got) {
                        (Err(_), got) => got.is_err(),
                        (Ok(wanted), Ok(got)) => wanted.1 == got.1,
                        (Ok(_), Err(why)) if why.contains("DNS does not answer") => resolves_names,
                        // The manual lists this refusal: the server does not treat our address as it does the client's.
                        (Ok(_), Err(why)) => {
                            why.contains("Plimsoll's address") && !(are_equal && from_us.is_ok())
                        }
                    };
                    ensure!(
                        is_right,
                        "{login:?} from {from}: {wanted:?}, but at the {place} {got:?}; {statements:#?}"
                    );
                    admitted += usize::from(got.is_ok());
                    substituted += usize::from(got.is_ok() && got != wanted);
                }
            }
        }
    }
    println!("{admitted} logins were admitted, {substituted} to an equal account");
    ensure!(admitted > 0, "no login was admitted");
    let twins =
        "CREATE USER twin@'127.0.0.1' IDENTIFIED BY 'p', twin@'127.0.0.2' IDENTIFIED BY 'p'";
    admin.query_drop(twins).await?;
    for (place, entrance) in &ours {
        let got = entrance.log_in("127.0.0.2", ("twin", "p", false)).await?;
        ensure!(got.is_ok(), "equal accounts at the {place}: {got:?}");
    }
    play.end().await
}

async fn an_older_routers_accounts_keep_working(flavor: Flavor) -> Result<()> {
    let play = start(flavor, false, "match_client_address = false\n").await?;
    let accounts = [
        "CREATE USER app@'127.0.0.1' IDENTIFIED BY 'p'",
        "CREATE USER app@'127.0.1.2' IDENTIFIED BY 'p' ACCOUNT LOCK",
        "CREATE USER app@'127.9.%' IDENTIFIED BY 'p' REQUIRE SSL",
    ];
    sql::run(&play.source()?, &accounts).await?;
    let router = Entrance::to(play.router()?.port).await?;
    for (from, tls, refusal) in [
        ("127.0.0.2", false, None),
        ("127.0.1.2", true, Some("locked")),
        ("127.9.0.2", false, Some("TLS")),
        ("127.9.0.2", true, None),
    ] {
        let got = router.log_in(from, ("app", "p", tls)).await?.err();
        ensure!(got.is_some() == refusal.is_some(), "from {from}: {got:?}");
        ensure!(
            got.iter().zip(refusal).all(|(got, words)| got.contains(words)),
            "from {from}: {got:?}"
        );
    }
    let mut doctor = tokio::process::Command::new(env!("CARGO_BIN_EXE_plimsoll"));
    let advice = crate::support::programs::run(
        doctor.args(["doctor", "--config"]).arg(play.dir().join("conf/router-1.toml")),
    )
    .await?;
    ensure!(advice.contains("remove match_client_address = false"), "{advice}");
    play.end().await
}
