//! Sources that others administer: `tail --source`, `mirror` and `init --external` (I31).

mod cluster;
mod commands;
mod computed;
mod cutover;
mod cascades;
mod debezium;
mod destinations;
mod labels;
mod failovers;
mod finish;
mod from;
mod generated;
mod job;
mod least;
mod masks;
mod metrics;
mod mirror;
mod output;
mod pooler;
mod released;
mod scope;
mod server;
mod small_disk;
mod stalled;
mod takeover;
mod target;
mod types;
mod unlogged;
mod unusual_ddl;
mod until;
mod urls;
mod wagtail;
mod workload;

/// Makes each `async fn(Kind) -> Result<()>` a test on MariaDB, MySQL and MySQL 5.7.
macro_rules! on_each_kind {
    ($($(#[$marker:ident])? $test:ident),+ $(,)?) => {
        super::on_each_kind!(@ mariadb Mariadb Mariadb $($(#[$marker])? $test)+);
        super::on_each_kind!(@ mysql Mysql Mysql $($(#[$marker])? $test)+);
        super::on_each_kind!(@ mysql_5_7 Mysql57 Mysql $($(#[$marker])? $test)+);
    };
    (@ $module:ident $kind:ident $flavor:ident $($(#[$marker:ident])? $test:ident)+) => {
        mod $module {
            fn run_test<F: Future<Output = anyhow::Result<()>>>(test: impl FnOnce(super::Kind) -> F) {
                let test = Box::pin(test(super::Kind::$kind));
                crate::support::in_turn(stringify!($module), crate::support::TEST_MAX, test);
            }

            $(crate::support::one_test!($flavor $test $($marker)?);)+
        }
    };
}
use on_each_kind;
