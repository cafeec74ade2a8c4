//! What `CHARACTER SET` and `COLLATE` mean. `DEFAULT` has another meaning in each flavor and version.

use super::collated::Collated;
use super::session::Session;
use super::{Context, Table, charset};

const DEFAULT: &str = "default";

/// One such clause, with its name in lower case.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Clause {
    Charset(String),
    Collate(String),
}

impl Clause {
    pub fn is_default(&self) -> bool {
        matches!(self, Clause::Charset(name) | Clause::Collate(name) if name == DEFAULT)
    }
}

impl Collated {
    /// `charset` with the collation of this name, or else with its default one.
    pub fn new(session: &Session, charset: &str, collation: Option<&str>) -> Collated {
        let collation = match collation.filter(|&name| name != DEFAULT) {
            _ if charset.is_empty() => None,
            Some(name) if name.starts_with("uca") => Some(format!("{charset}_{name}")),
            Some(name) => Some(canonical(name)),
            None => default_collation(session, charset),
        };
        Collated { charset: charset.to_owned(), collation }
    }
}

/// The name that the server shows.
pub fn canonical(collation: &str) -> String {
    let name = collation.to_ascii_lowercase();
    match name.strip_prefix("utf8_") {
        Some(rest) => format!("utf8mb3_{rest}"),
        None => name,
    }
}

fn default_collation(session: &Session, charset: &str) -> Option<String> {
    if let Some(logged) = session.default_collations.iter().find(|one| one.charset == charset) {
        return logged.collation.clone();
    }
    // Since these versions it is a setting.
    let is_fixed = (1..if session.mariadb { 110_200 } else { 80_000 }).contains(&session.version);
    let language = match charset {
        "binary" => return Some(charset.to_owned()),
        "utf8mb4" if !is_fixed => return None,
        "utf8mb3" | "ucs2" | "utf16" | "utf32" if session.mariadb && !is_fixed => return None,
        "latin1" | "dec8" | "swe7" => "swedish",
        "big5" | "gb2312" | "gbk" | "gb18030" => "chinese",
        "ujis" | "sjis" | "cp932" | "eucjpms" => "japanese",
        "hp8" => "english",
        "euckr" => "korean",
        "tis620" => "thai",
        "latin5" => "turkish",
        _ => "general",
    };
    Some(format!("{charset}_{language}_ci"))
}

/// MySQL, and MariaDB before 10.9.
fn has_old_defaults(session: &Session) -> bool {
    !session.mariadb || (1..100_900).contains(&session.version)
}

/// The options of a table or database, which has `current` so far. `parent` is that of its database or server.
pub fn of_options(
    session: &Session,
    clauses: &[Clause],
    current: &Collated,
    parent: &Collated,
) -> Collated {
    let Some(last @ (Clause::Charset(name) | Clause::Collate(name))) = clauses.last() else {
        return current.clone();
    };
    // There each option replaces the one before. MySQL 8 merges them, and refuses DEFAULT.
    let replaces = has_old_defaults(session) && (session.mariadb || session.version < 80_000);
    match replaces {
        true if name == DEFAULT => parent.clone(),
        true => merged(session, std::slice::from_ref(last), current, parent),
        false => merged(session, clauses, current, parent),
    }
}

/// `CONVERT TO` of a table.
pub fn of_conversion(
    context: &Context,
    session: &Session,
    clauses: &[Clause],
    table: &Table,
) -> Collated {
    // These take the session's `collation_database`, wherever the table is.
    let parent = match &session.database_collation {
        _ if !has_old_defaults(session) => Collated::of_database(context, &table.name.database),
        Some(logged) => logged.clone(),
        None if session.database.is_empty() => session.server_collation.clone(),
        // A session keeps it from its USE, though another may have altered the database. Only the table maps of
        // MySQL 8 would show that.
        None if session.mariadb || session.version < 80_000 => Collated::default(),
        None => Collated::of_database(context, &session.fold(&session.database)),
    };
    match clauses {
        [Clause::Charset(name)] if name == DEFAULT && has_old_defaults(session) => parent,
        _ => merged(session, clauses, &parent, &parent),
    }
}

fn merged(
    session: &Session,
    clauses: &[Clause],
    current: &Collated,
    parent: &Collated,
) -> Collated {
    let (mut named, mut collation) = (current.charset.as_str(), None);
    for clause in clauses {
        match clause {
            Clause::Charset(name) if name == DEFAULT => named = &parent.charset,
            Clause::Charset(name) => named = name,
            Clause::Collate(name) => collation = Some(name.as_str()),
        }
    }
    let implied = collation.and_then(charset::of_collation);
    Collated::new(session, implied.as_deref().unwrap_or(named), collation)
}
