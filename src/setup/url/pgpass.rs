//! libpq's password file, whose lines are `HOST:PORT:DATABASE:USER:PASSWORD`.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use plimsoll_node::config::Secret;

use crate::terminal::output::note;

/// The password of the first line for this host, port, database and user.
pub(super) fn look_up(file: &Path, login: [&str; 4]) -> Option<Secret> {
    let metadata = file.metadata().ok().filter(std::fs::Metadata::is_file)?;
    if metadata.permissions().mode() & 0o077 != 0 {
        note(format!(
            "warning: {} is ignored, because others can access it; chmod 600 it",
            file.display()
        ));
        return None;
    }
    let text = std::fs::read(file).ok()?;
    let mut lines = text.split(|byte| *byte == b'\n').filter_map(|line| str::from_utf8(line).ok());
    lines.find_map(|line| password_in(line.trim_end_matches('\r'), login)).map(Secret::new)
}

fn password_in(line: &str, login: [&str; 4]) -> Option<String> {
    let mut rest = Some(line).filter(|line| !line.starts_with('#'))?;
    for wanted in login {
        let (value, after) = field(rest);
        rest = after.filter(|_| rest.starts_with("*:") || value == wanted)?;
    }
    Some(field(rest).0)
}

/// The text up to a colon, and what follows that. A backslash escapes the next character.
fn field(text: &str) -> (String, Option<&str>) {
    let (mut value, mut characters) = (String::new(), text.chars());
    while let Some(character) = characters.next() {
        match character {
            ':' => return (value, Some(characters.as_str())),
            '\\' => value.push(characters.next().unwrap_or('\\')),
            other => value.push(other),
        }
    }
    (value, None)
}
