//! `plimsoll rotate`, `encrypt` and `coordinator enable --all`: one change at every process of the cluster.
//!
//! The command sends each step to all `processes` in turn. There `editor` changes the host's files, and the process
//! reloads them. Between the steps both the old and the new value work, so an interruption harms nothing.
//!
//! `plimsoll invite` lets a new host get the secrets. A host without the agents' password asks one of the `processes`.

pub(crate) mod coordinators;
pub(crate) mod editor;
pub(crate) mod invite;
mod processes;
mod secret_file;

use std::path::PathBuf;
use std::process::ExitCode;

use plimsoll_node::config::ConfigFile;
use plimsoll_node::rotation::{Step, Subject};

use self::processes::Processes;
use self::secret_file::SecretFile;
use crate::explain::{Code, Coded};
use crate::setup::{confirm, new_password, random_secret};
use crate::terminal::default_config;
use crate::terminal::failure::Usage;
use crate::terminal::output::{say, say_lines};

/// Replace the cluster secret, the HTTP token or the agents' password on every host.
///
/// Every agent, coordinator and router must be running. None is restarted, and writes go on. The new value
/// is random, and is written to the file that has the old one. If the command is interrupted, run it again
/// on the same host.
#[derive(Debug, clap::Args)]
pub struct RotateArgs {
    /// What to replace.
    what: What,
    /// Keep accepting the old secret or token, so that you can update HTTP clients. Run the command again
    /// without this to revoke it.
    #[arg(long)]
    keep_old: bool,
    #[command(flatten)]
    common: Args,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum What {
    /// The cluster secret, and with it the cluster's own CA.
    Secret,
    /// The HTTP token that grants everything.
    Token,
    /// The password of the agents' account on the servers.
    Password,
}

/// Make every host of a running cluster require TLS, with the cluster's own CA.
///
/// Writes go on. Afterwards plain HTTP is refused from other hosts, so first move your HTTP clients to HTTPS,
/// which every port already accepts. A cluster that `plimsoll init` has created needs neither.
#[derive(Debug, clap::Args)]
#[group(id = "change")]
pub struct Args {
    /// This host's configuration file. Default: $PLIMSOLL_CONFIG, or /etc/plimsoll/plimsoll.toml.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
}

pub fn rotate(args: RotateArgs) -> anyhow::Result<ExitCode> {
    let (subject, name, effect) = match args.what {
        What::Secret => (
            Subject::Secret,
            "cluster secret",
            "HTTPS clients then need the new output of `plimsoll config ca`. A router that is not listed needs `plimsoll join --router` with a new invitation.",
        ),
        What::Token => (Subject::Token, "HTTP token", "Your HTTP clients then need the new token."),
        What::Password if args.keep_old => {
            return Err(Usage("--keep-old is for the secret and the token".to_owned()).into());
        }
        What::Password => (Subject::Password, "agents' password", "It changes on the servers too."),
    };
    let file = ConfigFile::read(&default_config::or(args.common.config)?)?;
    // A witness has no password.
    let has_own = subject != Subject::Password || file.secret_files()?.password.is_some();
    let own = has_own.then(|| SecretFile::open(&file, subject)).transpose()?;
    let unfinished = own.as_ref().map(SecretFile::unfinished).transpose()?.flatten();
    let processes = Processes::find(&file, subject)?;
    processes.run(Step::Check, "")?;
    let action = if unfinished.is_some() { "Finishing the change of" } else { "Changing" };
    say_lines(format!("{action} the {name} at:\n{processes}{effect}"))?;
    confirm(args.common.yes, "Go ahead?", "--yes")?;

    let generate = if subject == Subject::Password { new_password } else { random_secret };
    let value = unfinished.unwrap_or_else(generate);
    // This host's file too, in case no process runs here.
    processes.run(Step::Add, &value)?;
    own.iter().try_for_each(|own| own.add(&value))?;
    if args.keep_old {
        say(format!(
            "Every process accepts both. Repeat this without --keep-old to revoke the old {name}."
        ))?;
    } else {
        if subject == Subject::Password {
            processes.run(Step::Apply, &value)?;
        }
        processes.run(Step::Finish, &value)?;
        own.iter().try_for_each(|own| own.finish(&value))?;
        say(format!("The {name} is changed, and the old one is no longer accepted."))?;
    }
    own.iter().try_for_each(|own| {
        say(format!("The new one is the first line of {}.", own.path.display())).map(drop)
    })?;
    Ok(ExitCode::SUCCESS)
}

pub fn encrypt(args: Args) -> anyhow::Result<ExitCode> {
    let file = ConfigFile::read(&default_config::or(args.config)?)?;
    let processes = Processes::find(&file, Subject::Encryption)?;
    processes.run(Step::Check, "")?;
    say_lines(format!(
        "Requiring TLS at:\n{processes}HTTP clients on other hosts then need HTTPS, and the CA that `plimsoll config ca` prints."
    ))?;
    confirm(args.yes, "Go ahead?", "--yes")?;
    processes.run(Step::Finish, "")?;
    say(
        "The cluster requires TLS. If its token has crossed the network unencrypted, run `plimsoll rotate token`.",
    )?;
    Ok(ExitCode::SUCCESS)
}

fn refused(text: impl Into<String>) -> Coded {
    Coded::new(Code::ROTATION, text)
}
