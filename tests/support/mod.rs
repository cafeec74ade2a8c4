//! What the tests stand on: clusters as child processes, SQL, waiting for conditions, a ledger of
//! acknowledged writes, and the comparison of servers.

pub mod compare;
pub mod dump_relay;
pub mod environment;
pub mod footprint;
pub mod http;
pub mod interrupt;
pub mod ledger;
pub mod native_replica;
pub mod network;
pub mod operator;
pub mod pace;
pub mod playground;
pub mod ports;
pub mod postgres;
pub mod postgres_source;
pub mod privileges;
pub mod process;
pub mod programs;
pub mod random;
pub mod schema;
pub mod sql;
pub mod storage;
pub mod tail_checks;
pub mod verify;

use std::fmt;
use std::future::Future;
use std::time::Duration;

use tokio::sync::Semaphore;

pub use anyhow::{Context, Result, bail, ensure};
pub use playground::{Playground, Signal};
pub use plimsoll_driver::wait;

/// Limits the clusters of a plain `cargo test`, whose tests are threads of one process.
/// `cargo xtask test` gives each test a process, and schedules by `.config/nextest.toml`.
static CLUSTERS: Semaphore = Semaphore::const_new(2);

/// A test that is not done by then hangs.
pub const TEST_MAX: Duration = Duration::from_secs(600);

/// Which servers a test runs on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flavor {
    Mariadb,
    Mysql,
}

impl fmt::Display for Flavor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Flavor::Mariadb => "mariadb",
            Flavor::Mysql => "mysql",
        })
    }
}

/// Runs one test on a runtime of its own; panics with the error and what the cluster said.
pub fn run<F>(flavor: Flavor, test: impl FnOnce(Flavor) -> F)
where
    F: Future<Output = Result<()>>,
{
    run_within(TEST_MAX, flavor, test);
}

/// As [`run`], for one that may take longer.
pub fn run_within<F>(within: Duration, flavor: Flavor, test: impl FnOnce(Flavor) -> F)
where
    F: Future<Output = Result<()>>,
{
    in_turn(&format!("on {flavor}"), within, test(flavor));
}

/// Runs one test when few enough others have a cluster, on a runtime of its own; panics with its error.
pub fn in_turn(what: &str, within: Duration, test: impl Future<Output = Result<()>>) {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("a runtime");
    let outcome = runtime.block_on(async {
        let _turn = CLUSTERS.acquire().await.expect("never closed");
        let outcome = tokio::time::timeout(within, test).await;
        outcome.unwrap_or_else(|_| bail!("not done after {within:?}"))
    });
    runtime.shutdown_background();
    if let Err(error) = outcome {
        let message = format!("{what}: {error:#}");
        record_failure(&message);
        panic!("{message}");
    }
}

/// `cargo xtask test` repeats these lines at its end, where the servers' logs do not bury them.
fn record_failure(message: &str) {
    let Some(path) = std::env::var_os("PLIMSOLL_TEST_FAILURES") else { return };
    let test = std::thread::current().name().unwrap_or_default().to_owned();
    let message: String = message.replace('\n', " ").chars().take(900).collect();
    let file = std::fs::File::options().create(true).append(true).open(path);
    let line = format!("{test}: {message}\n");
    if let Err(error) =
        file.and_then(|mut file| std::io::Write::write_all(&mut file, line.as_bytes()))
    {
        eprintln!("cannot record the failure: {error}");
    }
}

/// Makes each named `async fn(Flavor) -> Result<()>` a test on both flavors, and those in a trailing
/// `; mariadb: ...` or `; mysql: ...` list a test on that flavor only.
///
/// A marker such as `#[long]` before a name takes the test, or its MySQL run, out of the default run.
/// CONTRIBUTING.md says which to use. Within braces, rustfmt keeps a marker on its name's line.
macro_rules! on_both_flavors {
    (
        $($(#[$marker:ident])? $test:ident),+ $(,)?
        $(; mariadb: $($(#[$mariadb_marker:ident])? $mariadb:ident),+)?
        $(; mysql: $($(#[$mysql_marker:ident])? $mysql:ident),+)?
    ) => {
        crate::support::on_one_flavor!(
            mariadb, Mariadb, $($(#[$marker])? $test)+ $($($(#[$mariadb_marker])? $mariadb)+)?
        );
        crate::support::on_one_flavor!(
            mysql, Mysql, $($(#[$marker])? $test)+ $($($(#[$mysql_marker])? $mysql)+)?
        );
    };
}
pub(crate) use on_both_flavors;

macro_rules! on_one_flavor {
    ($module:ident, $flavor:ident, $($(#[$marker:ident])? $test:ident)+) => {
        mod $module {
            fn run_test<F>(test: impl FnOnce(crate::support::Flavor) -> F)
            where
                F: Future<Output = anyhow::Result<()>>,
            {
                crate::support::run(crate::support::Flavor::$flavor, test);
            }

            $(crate::support::one_test!($flavor $test $($marker)?);)+
        }
    };
}
pub(crate) use on_one_flavor;

/// Passes a function of the parent module to this module's `run_test`. A marker that applies to the flavor becomes the last
/// segment of the test's name, where nextest can filter by it.
macro_rules! one_test {
    ($flavor:ident $test:ident) => {
        #[test]
        fn $test() {
            run_test(super::$test);
        }
    };
    ($flavor:ident $test:ident::$segment:ident) => {
        mod $test {
            #[test]
            fn $segment() {
                super::run_test(super::super::$test);
            }
        }
    };
    ($flavor:ident $test:ident long) => {
        crate::support::one_test!($flavor $test::long);
    };
    (Mysql $test:ident long_on_mysql) => {
        crate::support::one_test!(Mysql $test::long);
    };
    (Mysql $test:ident same_on_both) => {
        crate::support::one_test!(Mysql $test::same_on_both);
    };
    (Mysql $test:ident long_same_on_both) => {
        crate::support::one_test!(Mysql $test::same_on_both);
    };
    (Mariadb $test:ident long_same_on_both) => {
        crate::support::one_test!(Mariadb $test::long);
    };
    (Mariadb $test:ident $only_for_mysql:ident) => {
        crate::support::one_test!(Mariadb $test);
    };
}
pub(crate) use one_test;
