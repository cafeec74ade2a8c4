//! Query attributes, which a client sends before the SQL or with a statement's parameters. [pure]

use crate::binlog::Error;
use crate::binlog::reader::Reader;

/// Names and values of those that are text.
pub type Attributes<'a> = Vec<(&'a [u8], &'a [u8])>;

/// Splits a `COM_QUERY`, without its first byte, into the attributes and the SQL.
///
/// # Errors
/// The attributes are truncated, or have a type that no client sends.
pub fn split(payload: &[u8]) -> Result<(Attributes<'_>, &[u8]), Error> {
    let mut reader = Reader::new(payload, "query attributes");
    let count = reader.lenenc()?;
    // The number of parameter sets, which is always one.
    reader.lenenc()?;
    let mut attributes = Vec::new();
    if count > 0 {
        let count = usize::try_from(count).map_err(|_| reader.malformed())?;
        let nulls = reader.take(count.div_ceil(8))?;
        // The flag that says that types follow. It is always set, since there are no earlier types to reuse.
        reader.u8()?;
        let mut declared = Vec::new();
        for _ in 0..count {
            declared.push(declaration(&mut reader)?);
        }
        attributes = values(&mut reader, nulls, declared)?;
    }
    Ok((attributes, reader.rest()))
}

/// The attributes of a `COM_STMT_EXECUTE`, among its unnamed parameters. `types` declares all of them. In `payload`,
/// the NULL bitmap ends at `before`, and the values begin at `at`.
pub fn of_execution<'a>(
    types: &'a [u8],
    payload: &'a [u8],
    (before, at): (usize, usize),
) -> Result<Attributes<'a>, Error> {
    let (mut types, mut declared) = (Reader::new(types, "query attributes"), Vec::new());
    while !types.is_empty() {
        declared.push(declaration(&mut types)?);
    }
    let nulls =
        before.checked_sub(declared.len().div_ceil(8)).and_then(|from| payload.get(from..before));
    let nulls = nulls.ok_or_else(|| types.malformed())?;
    let mut reader = Reader::new(payload.get(at..).unwrap_or_default(), "query attributes");
    values(&mut reader, nulls, declared)
}

/// A type and a name.
fn declaration<'a>(reader: &mut Reader<'a>) -> Result<(u8, &'a [u8]), Error> {
    // The second byte says whether it is unsigned.
    let [kind, _] = reader.array()?;
    Ok((kind, reader.text()?))
}

fn values<'a>(
    reader: &mut Reader<'a>,
    nulls: &[u8],
    declared: Vec<(u8, &'a [u8])>,
) -> Result<Attributes<'a>, Error> {
    let mut attributes = Vec::new();
    for (index, (kind, name)) in declared.into_iter().enumerate() {
        let null = nulls.get(index / 8).is_some_and(|byte| byte >> (index % 8) & 1 == 1);
        if !null && let Some(text) = value(reader, kind)? {
            attributes.push((name, text));
        }
    }
    Ok(attributes)
}

/// Consumes one value of the binary protocol, and returns it if it is text.
fn value<'a>(reader: &mut Reader<'a>, kind: u8) -> Result<Option<&'a [u8]>, Error> {
    match kind {
        // NULL.
        6 => {}
        // TINY, SHORT and YEAR, LONG and INT24 and FLOAT, LONGLONG and DOUBLE.
        1 => drop(reader.take(1)?),
        2 | 13 => drop(reader.take(2)?),
        3 | 9 | 4 => drop(reader.take(4)?),
        8 | 5 => drop(reader.take(8)?),
        // Dates and times have their length before them.
        7 | 10 | 11 | 12 => {
            let len = usize::from(reader.u8()?);
            reader.take(len)?;
        }
        0 | 15 | 16 | 245..=255 => return reader.text().map(Some),
        _ => return Err(reader.malformed()),
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sql_follows_the_attributes() {
        assert_eq!(split(b"\x00\x01SELECT 1").unwrap(), (vec![], &b"SELECT 1"[..]));
        let mut payload = vec![3, 1, 0b010, 1];
        payload.extend_from_slice(b"\xfe\x00\x02id\x03\x00\x01n\x08\x00\x01m");
        payload.extend_from_slice(b"\x03abc\x07\x00\x00\x00\x00\x00\x00\x00SELECT 2");
        let (attributes, sql) = split(&payload).unwrap();
        assert_eq!((attributes, sql), (vec![(&b"id"[..], &b"abc"[..])], &b"SELECT 2"[..]));
        for end in 0..payload.len() - 8 {
            assert!(split(&payload[..end]).is_err(), "{end}");
        }
    }
}
