//! Values that the router reads from a session, and SQL literals that restore them on another connection. [pure]

use plimsoll_mysql::binlog::Error;
use plimsoll_mysql::binlog::reader::Reader;

use crate::statement::{hex_literal, plain_name};

/// A longer value is not replayed. With a session's `VARIABLES_MAX` a row stays under 1 MiB.
const VALUE_MAX: usize = 4096;
/// No query of the router needs more rows.
const ROWS_MAX: usize = 128;
/// The result columns that [`columns_for`] asks for.
const COLUMNS: usize = 4;

const NULL: u8 = 0xfb;
const UNSIGNED: u8 = 0x20;
const DOUBLE: u8 = 5;
const LONGLONG: u8 = 8;
const DECIMAL: u8 = 246;

/// The result of a query in the text protocol.
#[derive(Debug, Default)]
pub struct Rows {
    /// Each column's type, and whether it is unsigned.
    columns: Vec<(u8, bool)>,
    pub rows: Vec<Vec<Option<Vec<u8>>>>,
}

impl Rows {
    /// Takes a column definition, which ends with type, flags, decimals and two filler bytes.
    pub fn add_column(&mut self, packet: &[u8]) -> Option<()> {
        let [kind, flags, ..] = packet.last_chunk::<6>()?;
        self.columns.push((*kind, flags & UNSIGNED != 0));
        Some(())
    }

    /// # Errors
    /// The row is truncated.
    pub(crate) fn add_row(&mut self, packet: &[u8]) -> Result<(), Error> {
        let (mut reader, mut row) = (Reader::new(packet, "row"), Vec::new());
        for _ in &self.columns {
            row.push(match reader.rest().first() {
                Some(&NULL) => reader.u8().map(|_| None)?,
                _ => Some(reader.text()?.to_vec()),
            });
        }
        if self.rows.len() < ROWS_MAX {
            self.rows.push(row);
        }
        Ok(())
    }

    /// The first value of the first row, if it is a number.
    pub fn number(&self) -> Option<u64> {
        number(self.value()?)
    }

    /// The first value of the first row.
    pub fn value(&self) -> Option<&[u8]> {
        self.rows.first()?.first()?.as_deref()
    }

    /// A literal for the variable whose [`columns_for`] came at `index` in the query. `None` if it is too long,
    /// or of a type that has none. `user`: the exact type and collation matter, as in a user variable.
    pub fn literal(&self, index: usize, user: bool) -> Option<String> {
        let at = index * COLUMNS;
        let (kind, unsigned) = *self.columns.get(at)?;
        let [_, value, charset, collation] = self.rows.first()?.get(at..at + COLUMNS)? else {
            return None;
        };
        let Some(value) = value else { return Some("NULL".to_owned()) };
        if value.len() > VALUE_MAX {
            return None;
        }
        let only = |allowed: fn(&u8) -> bool| {
            value.iter().all(allowed).then(|| String::from_utf8_lossy(value).into_owned())
        };
        let digits = only(|byte| byte.is_ascii_digit() || b"+-.e".contains(byte));
        let word = only(|byte| byte.is_ascii_graphic() && !b"'\\".contains(byte));
        match (kind, digits) {
            (LONGLONG | DOUBLE | DECIMAL, Some(digits)) if !user => Some(digits),
            (LONGLONG, Some(digits)) if unsigned => Some(format!("CAST({digits} AS UNSIGNED)")),
            (DOUBLE, Some(digits)) if !digits.contains('e') => Some(format!("{digits}e0")),
            (DECIMAL, Some(digits)) if !digits.contains('.') => {
                Some(format!("CAST({digits} AS DECIMAL(65,0))"))
            }
            (LONGLONG | DOUBLE | DECIMAL, Some(digits)) => Some(digits),
            // MariaDB gives a boolean system variable as ON or OFF.
            _ if !user && word.is_some() => word.map(|word| format!("'{word}'")),
            (249..=254, _) => {
                let charset = plain_name(charset.as_deref()?)?;
                let collation = plain_name(collation.as_deref()?)?;
                Some(format!("_{charset} {} COLLATE `{collation}`", hex_literal(value)))
            }
            _ => None,
        }
    }
}

/// Asks for a variable's type, bytes, character set and collation, whatever `character_set_results` is.
pub fn columns_for(variable: &str) -> String {
    format!(
        "IF(FALSE, {variable}, NULL), LEFT(CAST({variable} AS BINARY), {}), \
         CAST(CHARSET({variable}) AS BINARY), CAST(COLLATION({variable}) AS BINARY)",
        VALUE_MAX + 1
    )
}

pub fn number(text: &[u8]) -> Option<u64> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use plimsoll_mysql::protocol::packets::put_text;

    use super::*;

    fn literal(kind: u8, flags: u8, value: &[u8], user: bool) -> Option<String> {
        let (mut rows, mut row) = (Rows::default(), bytes::BytesMut::from(&[NULL][..]));
        for _ in 0..COLUMNS {
            rows.add_column(&[b'x', kind, flags, 0, 0, 0, 0]).unwrap();
        }
        for text in [value, b"latin1", b"latin1_bin"] {
            put_text(&mut row, text);
        }
        assert!(rows.add_row(&row[..row.len() - 1]).is_err());
        rows.add_row(&row).unwrap();
        rows.literal(0, user)
    }

    #[test]
    fn a_literal_keeps_type_and_collation() {
        for (kind, flags, value, user, expected) in [
            (LONGLONG, 0, &b"-5"[..], true, "-5"),
            (LONGLONG, UNSIGNED, b"5", true, "CAST(5 AS UNSIGNED)"),
            (LONGLONG, UNSIGNED, b"5", false, "5"),
            (LONGLONG, 0, b"ON", false, "'ON'"),
            (DOUBLE, 0, b"1.5", true, "1.5e0"),
            (DOUBLE, 0, b"3e299", true, "3e299"),
            (DECIMAL, 0, b"1.50", true, "1.50"),
            (DECIMAL, 0, b"5", true, "CAST(5 AS DECIMAL(65,0))"),
            (251, 0, b"5", true, "_latin1 x'35' COLLATE `latin1_bin`"),
            (253, 0, b"+01:00", false, "'+01:00'"),
            (253, 0, b"'\xe9", false, "_latin1 x'27e9' COLLATE `latin1_bin`"),
        ] {
            assert_eq!(literal(kind, flags, value, user).as_deref(), Some(expected));
        }
        assert_eq!(literal(251, 0, &[b'a'; VALUE_MAX + 1], true), None);
        assert_eq!(literal(255, 0, b"a geometry", true), None);
    }
}
