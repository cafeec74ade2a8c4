//! Applications that install the built packages and follow docs/applications/frameworks.md. checks.py drives them.

use std::path::Path;
use std::time::Duration;

use tokio::process::Command;

use super::router::clients::run_within;
use crate::support::environment::cache;
use crate::support::playground::PLIMSOLL;
use crate::support::postgres_source::Cluster;
use crate::support::{Flavor, Playground, Result, ensure, in_turn};

const TEST_MAX: Duration = Duration::from_secs(1100);

macro_rules! on_engine {
    ($engine:ident, $flavor:expr, $sample:ident, $stacks:expr) => {
        mod $engine {
            #[test]
            fn $sample() {
                super::test($flavor, "checks.py", &$stacks);
            }

            #[test]
            fn all_stacks_long() {
                super::test($flavor, "checks.py", &[]);
            }

            #[test]
            fn djangos_database_tests_long() {
                super::test($flavor, "django_suite.py", &[]);
            }
        }
    };
}

on_engine!(mariadb, Some(super::Flavor::Mariadb), one_stack_a_language, ["django", "sequelize"]);
on_engine!(
    mysql,
    Some(super::Flavor::Mysql),
    one_stack_a_language_same_on_both,
    ["flask", "mysql2"]
);
on_engine!(postgresql, None, one_stack_a_language_long, ["fastapi", "knex"]);

#[tokio::test]
async fn the_packages_agree_on_statements_and_cookies() -> Result<()> {
    let mut python = Command::new("python3");
    python.args(["-B", "tests/servers/applications/without_servers.py"]);
    python.current_dir(env!("CARGO_MANIFEST_DIR")).env("PYTHONPATH", "examples/python");
    let output = run_within(TEST_MAX, python, b"").await?;
    ensure!(output.ends_with("exit status: 0"), "{output}");
    Ok(())
}

/// The packages that the applications of a source tree run with.
#[derive(Clone, Copy)]
pub enum Packages {
    /// Built from this checkout, and installed.
    Current,
    /// The `examples/` of that tree.
    InTree,
}

fn test(flavor: Option<Flavor>, script: &str, stacks: &[&str]) {
    test_in((env!("CARGO_MANIFEST_DIR").as_ref(), Packages::Current), flavor, script, stacks);
}

pub fn test_in(tree: (&Path, Packages), flavor: Option<Flavor>, script: &str, stacks: &[&str]) {
    let test = async {
        let options = ["--replicas", "2", "--promote", "auto"];
        if let Some(flavor) = flavor {
            // A strong read would hide a token that does not work.
            let more = [
                "--routers",
                "2",
                "--consistency",
                "session",
                "--server-option",
                "max_connections=300",
            ];
            let play = Playground::start_with(flavor, &[&options[..], &more].concat()).await?;
            check(tree, play.home(), script, stacks).await?;
            play.end().await
        } else {
            let more = ["--postgres-option", "max_connections=100"];
            let cluster = Cluster::start(&[&options[..], &more].concat()).await?;
            check(tree, cluster.home(), script, stacks).await?;
            cluster.end().await
        }
    };
    in_turn(script, TEST_MAX, Box::pin(test));
}

async fn check(
    (root, packages): (&Path, Packages),
    home: &Path,
    script: &str,
    stacks: &[&str],
) -> Result<()> {
    let (python, installed) = (cache()?.join("applications/bin/python"), home.join("installed"));
    let package = |suffix| home.join(format!("plimsoll-{}{suffix}", env!("CARGO_PKG_VERSION")));
    let mut dist = Command::from(crate::packaging::cargo());
    dist.args(["xtask", "dist", "--libraries", "--out"]).arg(home);
    let mut pip = Command::new(&python);
    pip.args(["-m", "pip", "install", "--no-index", "--target"]).arg(&installed);
    pip.arg(package("-py3-none-any.whl"));
    let mut npm = Command::new("npm");
    npm.args(["install", "--offline", "--legacy-peer-deps", "--no-audit", "--prefix"])
        .arg(&installed)
        .arg(package(".tgz"));

    let (install, python_path, node_path) = match packages {
        Packages::Current => {
            (vec![dist, pip, npm], installed.clone(), installed.join("node_modules"))
        }
        Packages::InTree => (Vec::new(), root.join("examples/python"), root.join("examples/node")),
    };

    let mut checks = Command::new(&python);
    checks.arg(root.join("tests/servers/applications").join(script));
    checks.arg(PLIMSOLL).arg(home.join("ready.json")).args(stacks);
    let modules = [node_path, cache()?.join("examples-node/node_modules")];
    checks.env("NODE_PATH", std::env::join_paths(modules)?);
    checks.env("PYTHONPATH", python_path).env("PYTHONDONTWRITEBYTECODE", "1");
    for command in install.into_iter().chain([checks]) {
        let output = run_within(TEST_MAX, command, b"").await?;
        ensure!(output.ends_with("exit status: 0"), "{output}");
        println!("{output}");
    }
    Ok(())
}
