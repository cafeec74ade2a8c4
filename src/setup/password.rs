//! Where the password for a URL comes from.

use std::io::IsTerminal;
use std::path::Path;

use anyhow::Context;
use plimsoll_node::config::Secret;

use super::host::files::cannot;
use crate::terminal::failure::Usage;

/// How often the password is asked for.
pub(crate) const PROMPTS: u32 = 3;

/// Where the user can give a password without a prompt.
pub(crate) struct GivenPassword<'a> {
    pub file: Option<&'a Path>,
    /// The option that names the file.
    pub flag: &'static str,
    pub variable: &'static str,
}

/// Where the stock client would find it.
pub(crate) struct Fallbacks<'a> {
    pub in_url: Option<&'a Secret>,
    /// Its variable, or its password file.
    pub stock: Box<dyn FnOnce() -> Option<Secret> + 'a>,
}

impl GivenPassword<'_> {
    /// `--password-file`, or else `PLIMSOLL_PASSWORD`.
    pub fn of(file: Option<&Path>) -> GivenPassword<'_> {
        GivenPassword { file, flag: "--password-file", variable: "PLIMSOLL_PASSWORD" }
    }

    /// The password to try first, and whether to prompt for another if it is refused.
    pub fn read(
        &self,
        Fallbacks { in_url, stock }: Fallbacks<'_>,
    ) -> anyhow::Result<(Secret, bool)> {
        let given = match (self.file, in_url) {
            (Some(_), Some(_)) => {
                return Err(
                    Usage(format!("the URL has a password: leave out {}", self.flag)).into()
                );
            }
            (Some(file), None) => {
                Some(Secret::from_password_file(file).with_context(|| cannot("read", file))?)
            }
            (None, Some(password)) => Some(password.clone()),
            (None, None) => match std::env::var(self.variable).ok().map(Secret::new) {
                Some(password) if !password.reveal().is_empty() => Some(password),
                empty => stock().or(empty),
            },
        };
        let prompts = given.is_none() && std::io::stdin().is_terminal();
        Ok((given.unwrap_or(Secret::new("")), prompts))
    }

    /// Advice for a refused password.
    pub fn hint(&self, prompted: bool) -> String {
        match prompted {
            true => "Check the user name and the password".to_owned(),
            false => format!(
                "Give the right password in the URL, on a terminal, with {} or in {}",
                self.flag, self.variable
            ),
        }
    }
}

pub(crate) fn ask_password(user: &str) -> anyhow::Result<Secret> {
    let typed = rpassword::prompt_password(format!("Password of {user}: "));
    Ok(Secret::new(typed.context("cannot read the password")?))
}
