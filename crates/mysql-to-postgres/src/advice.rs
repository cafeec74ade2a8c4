//! How messages name a fix: by an agent's configuration keys, or in the process of `plimsoll mirror` by its options.

use std::fmt::Display;
use std::path::Path;
use std::sync::OnceLock;

use crate::schema::TableName;

/// The `--config` of the mirror that this process runs.
static MIRROR: OnceLock<String> = OnceLock::new();

/// From now on, advice is for the user of a mirror, whose other subcommands take this file.
pub fn for_mirror(config: &Path) {
    MIRROR.get_or_init(|| shell_word(&config.to_string_lossy()));
}

pub(crate) fn is_for_mirror() -> bool {
    MIRROR.get().is_some()
}

/// `text` as one argument in a shell.
pub fn shell_word(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_-./=".contains(&byte);
    match !text.is_empty() && text.bytes().all(is_plain) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

/// A subcommand for this cluster or mirror, in backticks.
pub fn command(arguments: &str) -> String {
    match MIRROR.get() {
        Some(config) => format!("`plimsoll {arguments} --config {config}`"),
        None => format!("`plimsoll {arguments}`"),
    }
}

/// How to leave a table out.
pub(crate) fn exclude(table: Option<&TableName>) -> String {
    if !is_for_mirror() {
        return "add the table to agent.postgres.exclude, and restart the agent".to_owned();
    }
    // A comma would separate two entries.
    let name = table.map(|table| shell_word(&table.to_string().replace(',', "*")));
    format!("restart mirror with --exclude {}", name.as_deref().unwrap_or("DATABASE.TABLE"))
}

/// How to give `database.table.column` another type.
pub(crate) fn store_as(column: &str, kind: impl Display) -> String {
    if is_for_mirror() {
        return format!("restart mirror with --type {}", shell_word(&format!("{column}={kind}")));
    }
    let key = serde_json::Value::from(column);
    format!("add {key} = \"{kind}\" under [agent.postgres.types], and restart the agent")
}

/// How to have unfit values replaced.
pub(crate) fn replace() -> &'static str {
    match is_for_mirror() {
        true => "restart mirror with --unfit-values replace",
        false => "set agent.postgres.unfit_values = \"replace\"",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_reads_a_word_back() {
        for text in ["shop.t.c=text", "", "a b", "it's", "$HOME `id` \\ * \"", "é\n~"] {
            let script = format!("printf %s {}", shell_word(text));
            let done = std::process::Command::new("sh").args(["-c", &script]).output().unwrap();
            assert_eq!(done.stdout, text.as_bytes(), "{script}");
        }
    }
}
