//! `cargo xtask test`: installs what is missing, then runs the checks and the tests in stages.

mod scratch;
mod script_checks;
mod selection;
mod skipped;

use std::path::Path;

use anyhow::{Context, Result, bail, ensure};

use self::scratch::Scratch;
use self::selection::{ALL_DRIVERS, LONG, REAL_SERVERS, SAME_ON_BOTH, Selection, UPGRADE};
use self::skipped::Skip;
use crate::servers::versions::{self, VERSIONS};
use crate::servers::{self, Flavor};
use crate::stages::Stages;
use crate::{cargo, released, shell};

/// Options of `cargo xtask test`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Run only these areas' tests, without the lints. An area is a crate (router, agent, wal) or a
    /// module or test name (failover, simulation, router::login).
    #[arg(value_name = "AREA")]
    areas: Vec<String>,
    /// Leave out the tests on real servers.
    #[arg(long)]
    quick: bool,
    /// Run only the long tests that the default run leaves out, and check that fuzz/ and bench/ compile.
    #[arg(long, conflicts_with_all = ["quick", "areas", "all_versions", "upgrade", "drivers"])]
    long: bool,
    /// Run all server tests on this flavor, and none on the other. By default, tests that do not depend
    /// on the flavor run on MariaDB only.
    #[arg(long, value_enum, conflicts_with = "quick")]
    server: Option<Flavor>,
    /// Also run the event coverage, generated feed, failover, detach and attach tests on every supported server version.
    /// Without this, each version gets one short test.
    #[arg(long, conflicts_with_all = ["quick", "areas", "server"])]
    all_versions: bool,
    /// Run only the rolling upgrade from the last release, which is built from the git history.
    #[arg(long, conflicts_with_all = ["quick", "areas", "all_versions"])]
    upgrade: bool,
    /// Run only the tests with the PHP, Java and Go drivers and with Debezium, which this installs.
    #[arg(long, conflicts_with_all = ["quick", "areas", "all_versions", "upgrade"])]
    drivers: bool,
}

/// The tests that depend most on the server's version.
const ON_ALL_VERSIONS: &str = "coverage|external::(generated|labels)|failover|operations::native";

/// Runs every stage, and prints how long each took.
///
/// # Errors
/// The first stage that fails. In CI also a test that had to be skipped.
pub fn run(args: &Args) -> Result<()> {
    let mut stages = Stages::default();
    let done = run_stages(args, &mut stages);
    print!("{stages}");
    done
}

fn run_stages(args: &Args, stages: &mut Stages) -> Result<()> {
    let selection = Selection::new(&args.areas, args.server, &selection::packages()?)?;
    let lints = args.areas.is_empty() && !args.upgrade && !args.drivers && !args.long;
    if lints {
        stages.run("format", || cargo::run(&["fmt", "--all", "--check"]))?;
    }
    let (nextest, skips) = stages.run("install and build", || {
        servers::install_for_test_build(!args.quick)?;
        let install = || Ok((servers::tools::nextest()?, install_servers(args)?));
        shell::in_parallel(install, || cargo::run(&["test", "--workspace", "--no-run"]))
    })?;
    if lints {
        let clippy = ["clippy", "--workspace", "--all-targets", "--", "-D", "warnings"];
        stages.run("clippy", || cargo::run(&clippy))?;
        stages.run("ruff and shellcheck", lint_scripts)?;
        stages.run("actionlint", lint_workflows)?;
        stages.run("mypy, eslint and tsc", script_checks::run)?;
    }
    if args.long {
        stages.run("install Tansu", servers::tools::tansu)?;
        stages.run("fuzz/ and bench/ compile", check_other_workspaces)?;
    }
    if args.upgrade {
        return test_upgrade(&nextest, &selection, stages);
    }
    if args.drivers {
        return test_drivers(&nextest, &selection, stages);
    }
    let strict = args.all_versions || in_ci();
    if let Some(skip) = skips.first().filter(|_| strict) {
        bail!("{skip}; with CI set or --all-versions, no test may be skipped");
    }
    let mut wanted = format!("{} & not {UPGRADE} & not {ALL_DRIVERS}", selection.filter(&skips));
    if args.long {
        wanted += &format!(" & {LONG}");
    } else if args.areas.is_empty() && args.server.is_none() && !args.all_versions {
        println!("Left out: the long tests (--long), and repetitions on MySQL (--server mysql)");
        wanted += &format!(" & not {SAME_ON_BOTH} & not {LONG}");
    }
    let without_servers = format!("({wanted}) & not {REAL_SERVERS}");
    if args.quick {
        return stages.run("tests without servers", || run_tests(&nextest, &without_servers, &[]));
    }
    let done = stages.run("tests", || run_tests(&nextest, &wanted, &[]));
    for skip in &skips {
        println!("SKIPPED: {skip}");
    }
    done?;
    if args.all_versions { on_other_versions(&nextest, stages) } else { Ok(()) }
}

fn test_upgrade(nextest: &Path, selection: &Selection, stages: &mut Stages) -> Result<()> {
    let commit = released::LAST;
    let binary = stages.run(&format!("build release {commit}"), || released::build(commit))?;
    let filter = format!("{} & {UPGRADE}", selection.filter(&[]));
    let source = binary.with_file_name("source").display().to_string();
    let binary = binary.to_str().context("the target directory's name is not UTF-8")?;
    let paths = [("PLIMSOLL_RELEASED", binary), ("PLIMSOLL_RELEASED_SOURCE", source.as_str())];
    stages.run(&format!("upgrade from {commit}"), || run_tests(nextest, &filter, &paths))
}

fn test_drivers(nextest: &Path, selection: &Selection, stages: &mut Stages) -> Result<()> {
    const JAR: &str = "PLIMSOLL_TEST_MYSQL_CONNECTOR_J";
    stages.run("install the drivers", servers::drivers::install)?;
    let filter = format!("{} & {ALL_DRIVERS}", selection.filter(&[]));
    let done = stages.run("driver tests", || run_tests(nextest, &filter, &[]));
    if std::env::var_os(JAR).is_none() {
        println!("SKIPPED: MySQL Connector/J: Debian has no package of it; set {JAR} to its jar");
        ensure!(!in_ci(), "with CI set, no test may be skipped");
    }
    done
}

fn in_ci() -> bool {
    std::env::var_os("CI").is_some_and(|value| !value.is_empty())
}

/// Returns the tests that this machine cannot run.
fn install_servers(args: &Args) -> Result<Vec<Skip>> {
    if args.quick {
        return Ok(Vec::new());
    }
    servers::install(servers::Mysql::Wanted)?;
    Ok(skipped::find(&versions::install()?, servers::tools::compose()?))
}

fn lint_scripts() -> Result<()> {
    let shell_scripts = [
        ".cargo/rustc-wrapper",
        ".ci/run",
        "ops/debian/postinst",
        "ops/debian/postrm",
        "ops/tarball/install.sh",
        "tests/servers/postgres_source/procedures/host.sh",
        "xtask/src/containers/podman.sh",
        "xtask/src/containers/stand_ins/healthcheck.sh",
        "xtask/src/containers/stand_ins/mariadb.sh",
        "xtask/src/containers/stand_ins/postgres.sh",
        "xtask/src/test_package/boot.sh",
    ];
    for (linter, arguments) in [
        (servers::tools::ruff()?, &["check", "--no-cache"][..]),
        ("shellcheck".into(), &shell_scripts),
    ] {
        let status = cargo::in_workspace(&linter).args(arguments).status();
        let status =
            status.with_context(|| format!("cannot start {}; install it", linter.display()))?;
        ensure!(status.success(), "{} found problems", linter.display());
    }
    Ok(())
}

fn lint_workflows() -> Result<()> {
    let Some(actionlint) = servers::tools::actionlint()? else {
        println!("SKIPPED: actionlint: put it, or micromamba, mamba or conda, on PATH");
        ensure!(!in_ci(), "with CI set, no check may be skipped");
        return Ok(());
    };
    let workflows = std::fs::read_dir(cargo::workspace().join(".github/workflows"))?;
    let workflows = workflows.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    let status = cargo::in_workspace(actionlint).args(workflows).status();
    let status = status.context("cannot start actionlint")?;
    ensure!(status.success(), "actionlint found problems");
    Ok(())
}

/// They are workspaces of their own, which no other stage compiles.
fn check_other_workspaces() -> Result<()> {
    let target = format!("--target-dir={}", cargo::target_dir()?.display());
    // A check links nothing, so libFuzzer's C++ need not be compiled.
    let no_libfuzzer = [("CUSTOM_LIBFUZZER_PATH", "/nonexistent/libfuzzer.a")];
    for manifest in ["--manifest-path=fuzz/Cargo.toml", "--manifest-path=bench/Cargo.toml"] {
        cargo::run_with(&no_libfuzzer, &["check", "--locked", manifest, &target])?;
    }
    Ok(())
}

/// Fails also when the filter matches no test.
fn run_tests(nextest: &Path, filter: &str, variables: &[(&str, &str)]) -> Result<()> {
    println!("$ cargo nextest run --workspace -E '{filter}'");
    let mut command = cargo::in_workspace(nextest);
    let scratch = Scratch::in_memory();
    command.envs(scratch.as_ref().map(Scratch::variable));
    command.args(["nextest", "run", "--workspace", "--no-tests=fail", "-E", filter]);
    // `.config/nextest.toml` says how many slots a test takes.
    let slots = 4 * std::thread::available_parallelism().map_or(1, usize::from);
    command.arg(format!("--test-threads={slots}"));
    let failures = cargo::target_dir()?.join(format!("test-failures-{}", std::process::id()));
    command.env("PLIMSOLL_TEST_FAILURES", &failures);
    let status =
        command.envs(variables.iter().copied()).status().context("cannot start cargo-nextest")?;
    // Only a failed server test creates the file.
    let reasons = std::fs::read_to_string(&failures).unwrap_or_default();
    drop(std::fs::remove_file(&failures));
    ensure!(status.success(), "the tests failed ({status})\n{reasons}");
    Ok(())
}

/// The default versions have had every test already.
fn on_other_versions(nextest: &Path, stages: &mut Stages) -> Result<()> {
    let cache = servers::cache_dir()?;
    for version in VERSIONS.into_iter().filter(|version| !version.is_default(&cache)) {
        let filter = format!("test(/^servers::({ON_ALL_VERSIONS})::{}::/)", version.flavor);
        stages.run(&format!("tests on {} {}", version.flavor, version.series), || {
            run_tests(nextest, &filter, &[("PLIMSOLL_TEST_VERSION", version.series)])
        })?;
    }
    let filter =
        "test(/^servers::postgres_source::/) & not test(/_on_18(::long)?$|::procedures::/)";
    stages.run("tests on a PostgreSQL 18 source", || {
        run_tests(nextest, filter, &[("PLIMSOLL_TEST_POSTGRES_VERSION", "18")])
    })
}
