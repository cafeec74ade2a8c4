//! The events that accompany a statement in statement format: INTVAR, RAND, USER_VAR and those of LOAD DATA.

use std::ops::Range;

use super::number;
use super::reader::Reader;
use super::{ColumnType, Error, EventKind, QueryEvent};

/// A value that the next statement depends on.
#[derive(Debug, Clone, PartialEq)]
pub enum ContextEvent {
    /// What `LAST_INSERT_ID()` returns.
    LastInsertId(u64),
    /// The first AUTO_INCREMENT value to generate.
    InsertId(u64),
    /// The two seeds of `RAND()`.
    Rand(u64, u64),
    /// A user variable's name, in UTF-8, and its value.
    UserVar(Vec<u8>, UserValue),
}

/// The value of a user variable.
#[derive(Debug, Clone, PartialEq)]
pub enum UserValue {
    /// NULL, or never assigned.
    Null,
    /// A collation id, and bytes in its character set.
    String(u32, Vec<u8>),
    /// A finite double.
    Real(f64),
    Signed(i64),
    Unsigned(u64),
    /// A decimal number's digits, with sign and point.
    Decimal(String),
}

// Floating-point values are finite, so equality is reflexive.
impl Eq for UserValue {}
impl Eq for ContextEvent {}

impl ContextEvent {
    /// Decodes the body of an INTVAR, RAND or USER_VAR event.
    pub fn decode(kind: EventKind, body: &[u8]) -> Result<ContextEvent, Error> {
        let mut reader = Reader::new(body, kind.name().unwrap_or("event"));
        match kind {
            EventKind::INTVAR => match reader.u8()? {
                1 => Ok(ContextEvent::LastInsertId(reader.u64()?)),
                2 => Ok(ContextEvent::InsertId(reader.u64()?)),
                _ => Err(reader.malformed()),
            },
            EventKind::RAND => Ok(ContextEvent::Rand(reader.u64()?, reader.u64()?)),
            EventKind::USER_VAR => {
                let len = reader.u32()?;
                let name = reader.take_u64(len.into())?.to_vec();
                Ok(ContextEvent::UserVar(name, UserValue::decode(&mut reader)?))
            }
            _ => Err(reader.malformed()),
        }
    }
}

impl UserValue {
    fn decode(reader: &mut Reader<'_>) -> Result<UserValue, Error> {
        const NEWDECIMAL: u8 = 246;
        if reader.u8()? != 0 {
            return Ok(UserValue::Null);
        }
        let (kind, collation, len) = (reader.u8()?, reader.u32()?, reader.u32()?);
        let mut value = Reader::new(reader.take_u64(len.into())?, "USER_VAR");
        let unsigned = reader.rest().first().is_some_and(|flags| flags & 1 != 0);
        let decoded = match kind {
            0 => Some(UserValue::String(collation, value.rest().to_vec())),
            1 => Some(f64::from_bits(value.u64()?)).filter(|x| x.is_finite()).map(UserValue::Real),
            2 if unsigned => Some(UserValue::Unsigned(value.u64()?)),
            2 => Some(UserValue::Signed(i64::from_le_bytes(value.array()?))),
            4 => {
                let column = ColumnType { code: NEWDECIMAL, meta: value.u16()? };
                number::decimal(column, value.rest()).map(UserValue::Decimal)
            }
            _ => None,
        };
        decoded.ok_or(reader.malformed())
    }
}

/// Splits the body of a BEGIN_LOAD_QUERY or APPEND_BLOCK event into its file id and its data.
pub fn file_block(body: &[u8]) -> Result<(u32, &[u8]), Error> {
    let mut reader = Reader::new(body, "LOAD DATA block");
    Ok((reader.u32()?, reader.rest()))
}

/// What LOAD DATA does with a row whose key exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Duplicates {
    /// The statement fails.
    Error,
    /// The row is left out.
    Ignore,
    /// The row replaces the other.
    Replace,
}

/// EXECUTE_LOAD_QUERY: a LOAD DATA statement whose file came in the blocks before it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExecuteLoad<'a> {
    /// The statement and its session.
    pub query: QueryEvent<'a>,
    /// The id of the blocks.
    pub file_id: u32,
    /// The part of the text from after `LOAD DATA` up to and including `INTO`. It lies within the text.
    pub file_clause: Range<usize>,
    /// IGNORE or REPLACE, which is part of that clause.
    pub duplicates: Duplicates,
}

impl<'a> ExecuteLoad<'a> {
    pub fn decode(body: &'a [u8]) -> Result<ExecuteLoad<'a>, Error> {
        let mut reader = Reader::new(body, "EXECUTE_LOAD_QUERY");
        let (thread_id, seconds) = (reader.u32()?, reader.u32()?);
        let (database_len, error_code, status_len) = (reader.u8()?, reader.u16()?, reader.u16()?);
        let file_id = reader.u32()?;
        let file_clause = reader.u32()? as usize..reader.u32()? as usize;
        let duplicates = match reader.u8()? {
            0 => Duplicates::Error,
            1 => Duplicates::Ignore,
            2 => Duplicates::Replace,
            _ => return Err(reader.malformed()),
        };
        let status_vars = reader.take(status_len.into())?;
        let database = reader.take(database_len.into())?;
        if reader.u8()? != 0 || reader.rest().get(file_clause.clone()).is_none() {
            return Err(reader.malformed());
        }
        let text = reader.rest();
        let query = QueryEvent { thread_id, seconds, error_code, status_vars, database, text };
        Ok(ExecuteLoad { query, file_id, file_clause, duplicates })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user_var(kind: u8, value: &[u8], flags: &[u8]) -> Result<ContextEvent, Error> {
        let len = u32::try_from(value.len()).unwrap().to_le_bytes();
        let body = [&[1, 0, 0, 0, b'a', 0, kind, 8, 0, 0, 0], &len[..], value, flags].concat();
        ContextEvent::decode(EventKind::USER_VAR, &body)
    }

    #[test]
    fn user_variables_of_every_type() {
        for (found, value) in [
            (user_var(0, b"\xe9", &[]), UserValue::String(8, vec![0xe9])),
            (user_var(1, &1.5_f64.to_le_bytes(), &[]), UserValue::Real(1.5)),
            (user_var(2, &[0xff; 8], &[0]), UserValue::Signed(-1)),
            (user_var(2, &[0xff; 8], &[1]), UserValue::Unsigned(u64::MAX)),
            (user_var(4, b"\x03\x02\x81\x32", &[]), UserValue::Decimal("1.50".into())),
        ] {
            assert_eq!(found.unwrap(), ContextEvent::UserVar(b"a".to_vec(), value));
        }
        assert!(user_var(1, &f64::NAN.to_le_bytes(), &[]).is_err());
        assert!(user_var(2, &[1], &[]).is_err());
        assert!(user_var(3, &[], &[]).is_err());
    }

    #[test]
    fn a_file_clause_outside_the_text_is_malformed() {
        let body = |end: u8| {
            [&[0; 13][..], &[7, 0, 0, 0, 1, 0, 0, 0, end, 0, 0, 0, 2, 0], b"abc"].concat()
        };
        let whole = body(3);
        let load = ExecuteLoad::decode(&whole).unwrap();
        assert_eq!((load.file_id, load.file_clause, load.query.text), (7, 1..3, &b"abc"[..]));
        assert_eq!(load.duplicates, Duplicates::Replace);
        assert!(ExecuteLoad::decode(&body(4)).is_err());
        assert!(ExecuteLoad::decode(&body(0)).is_err());
    }
}
