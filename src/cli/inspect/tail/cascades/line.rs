//! Reads the rows in a feed's lines, and writes the lines of rows that a cascade has changed. Pure.

use std::borrow::Cow;
use std::{fmt, io};

use plimsoll_mysql::changes::line::field;
use plimsoll_mysql_backend::feed::foreign_keys::Child;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use super::super::head;
use super::table::{NULL, Table};

#[derive(Deserialize)]
struct Name<'a>(#[serde(borrow)] Cow<'a, str>);

/// A row's names and values, in order.
pub(super) struct Image<'a>(Vec<(Name<'a>, &'a RawValue)>);

impl Image<'_> {
    pub fn iter(&self) -> impl Iterator<Item = (&str, &[u8])> {
        self.0.iter().map(|(name, value)| (&*name.0, value.get().as_bytes()))
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for Image<'a> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Image<'a>, D::Error> {
        from.deserialize_map(Image(Vec::with_capacity(16)))
    }
}

impl<'de: 'a, 'a> Visitor<'de> for Image<'a> {
    type Value = Image<'a>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a row")
    }

    fn visit_map<M: MapAccess<'de>>(mut self, mut map: M) -> Result<Image<'a>, M::Error> {
        while let Some(entry) = map.next_entry()? {
            self.0.push(entry);
        }
        Ok(self)
    }
}

pub(super) fn malformed() -> io::Error {
    io::Error::other(head::malformed())
}

/// `before` and `after`, from the second part of [`head::split`].
pub(super) fn images(rest: &[u8]) -> io::Result<[Option<Image<'_>>; 2]> {
    let (before, rest) = image(rest)?;
    Ok([before, image(rest.strip_prefix(b",\"after\":").ok_or_else(malformed)?)?.0])
}

fn image(text: &[u8]) -> io::Result<(Option<Image<'_>>, &[u8])> {
    let mut values = serde_json::Deserializer::from_slice(text).into_iter::<Option<Image<'_>>>();
    let image = values.next().and_then(Result::ok).ok_or_else(malformed)?;
    Ok((image, &text[values.byte_offset()..]))
}

/// Appends an object with these names and values.
fn object<'a>(
    members: impl Iterator<Item = (&'a String, &'a [u8])>,
    out: &mut Vec<u8>,
) -> io::Result<()> {
    out.push(b'{');
    for (at, (name, value)) in members.enumerate() {
        out.extend((at > 0).then_some(b','));
        serde_json::to_writer(&mut *out, name)?;
        out.push(b':');
        out.extend_from_slice(value);
    }
    out.push(b'}');
    Ok(())
}

/// Appends the fields from `table` on. With `has_all_columns`, those that are not kept are null.
pub(super) fn row(
    (table, child): (&Table, &Child),
    images: [Option<&[&[u8]]>; 2],
    has_all_columns: bool,
    out: &mut Vec<u8>,
) -> io::Result<()> {
    field("table", &table.spelled, out)?;
    for (label, values) in [",\"before\":", ",\"after\":"].into_iter().zip(images) {
        out.extend_from_slice(label.as_bytes());
        let Some(values) = values else {
            out.extend_from_slice(NULL);
            continue;
        };
        let members = table.columns.iter().filter_map(|(name, slot)| {
            let value = slot.map(|slot| values[usize::from(slot)]).filter(|it| !it.is_empty());
            Some((name, value.or(has_all_columns.then_some(NULL))?))
        });
        object(members, out)?;
    }
    out.extend_from_slice(child.ending.as_bytes());
    Ok(())
}
