//! PostgreSQL's names for the source's databases, tables and columns, and their quoting.

/// PostgreSQL cuts longer names without an error.
const BYTES_MAX: usize = 63;
const SYSTEM_COLUMNS: [&str; 6] = ["tableoid", "xmin", "cmin", "xmax", "cmax", "ctid"];

/// An identifier in double quotes.
pub fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// A string constant, for DDL, which takes no parameters.
pub fn literal(text: &str) -> String {
    format!("E'{}'", text.replace('\\', "\\\\").replace('\'', "''"))
}

/// `name` and `suffix`, with as much of `name` as fits.
pub(crate) fn with_suffix(name: &str, suffix: &str) -> String {
    format!("{}{suffix}", &name[..name.floor_char_boundary(BYTES_MAX - suffix.len())])
}

fn usable(name: &str, is_reserved: bool) -> String {
    match is_reserved || name.len() > BYTES_MAX {
        true => with_suffix(name, &format!("_{:08x}", crc32fast::hash(name.as_bytes()))),
        false => name.to_owned(),
    }
}

/// The schema of a source database.
pub fn schema(prefix: &str, database: &str) -> String {
    let database = &format!("{prefix}{database}");
    match database.starts_with("pg_") {
        true => usable(&format!("_{database}"), true),
        false => usable(database, false),
    }
}

pub fn table(name: &str) -> String {
    usable(name, false)
}

pub fn column(name: &str) -> String {
    usable(name, SYSTEM_COLUMNS.contains(&name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_and_reserved_names_stay_distinct() {
        let long = |last: char| table(&format!("{}{last}", "é".repeat(40)));
        assert!(long('a') != long('b') && long('a').len() <= BYTES_MAX);
        assert_eq!(table(&"x".repeat(63)), "x".repeat(63));
        assert_eq!(
            (column("xmin"), column("XMIN")),
            ("xmin_d1f593ad".to_owned(), "XMIN".to_owned())
        );
        assert!(schema("", "pg_stats").starts_with("_pg_stats_"));
        assert_eq!(
            (quoted("a\"b"), literal("a'\\")),
            ("\"a\"\"b\"".to_owned(), "E'a''\\\\'".to_owned())
        );
    }
}
