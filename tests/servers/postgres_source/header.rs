//! The `Plimsoll-Timestamp` header with `clients/python/plimsoll/postgres.py`, at a standby whose replay is delayed.

use tokio::process::Command;

use crate::servers::router::clients::run;
use crate::support::environment::cache;
use crate::support::postgres_source::{Cluster, on_postgres};
use crate::support::{Result, ensure};

on_postgres!(a_read_with_the_header_is_never_stale);

async fn a_read_with_the_header_is_never_stale() -> Result<()> {
    let cluster = Cluster::start(&["--replicas", "1"]).await?;
    let mut example = Command::new(cache()?.join("examples-python/bin/python"));
    example.current_dir(env!("CARGO_MANIFEST_DIR")).env("PYTHONDONTWRITEBYTECODE", "1");
    example.args(["examples/services.py", "--server", "postgresql", "--ready-file"]);
    example.arg(cluster.home().join("ready.json"));
    let output = run(example, b"").await?;
    // It exits with 0 only if some reads without the header were stale.
    ensure!(output.ends_with("exit status: 0"), "{output}");
    for (title, standby, primary) in [
        ("Replay paused, with the header", 0, 10),
        ("With a damaged header", 0, 10),
        ("Replay 100 ms late, with the header", 10, 0),
    ] {
        let section = output.split("\n\n").find(|section| section.starts_with(title));
        let expected = format!(
            "  0 of 10 reads were stale\n  the standby answered {standby}, and the primary {primary}"
        );
        ensure!(section.is_some_and(|section| section.contains(&expected)), "{title}: {output}");
    }
    cluster.end().await
}
