//! Applies the feed's rows to the index, and finds those that a resumed snapshot no longer has.

use std::io;
use std::sync::Arc;

use super::index::{Index, Scan};
use super::line::{Image, malformed};
use super::table::{CERTAIN, DOUBTED, Table};

/// Returns `false` if the line lacks a value that the index needs. With `is_exact`, the index has the table's rows as of
/// the line before, so an image with all kept values saves reading the file.
pub(super) fn apply(
    index: &mut Index,
    table: &Table,
    [before, after]: &[Option<Image<'_>>; 2],
    (is_of_snapshot, is_exact): (bool, bool),
) -> io::Result<bool> {
    let mut values = table.values(None);
    let known = before.as_ref().or(after.as_ref());
    let key = known.and_then(|image| table.overlay(&mut values, image.iter()));
    let Some(key) = key.and_then(|()| table.row_key(&values)) else { return Ok(false) };
    let old = match before.as_ref().filter(|_| is_exact).and_then(|_| table.row(CERTAIN, &values)) {
        None if !is_exact || before.is_some() => index.get(&key)?,
        old => old,
    };
    let Some(after) = after else {
        index.change(table, key, old.as_deref(), None);
        return Ok(true);
    };
    if let Some(before) = before {
        // Minimal images lack the columns that stay.
        values = table.values(old.as_deref());
        if table
            .overlay(&mut values, before.iter())
            .and(table.overlay(&mut values, after.iter()))
            .is_none()
        {
            return Ok(false);
        }
    }
    let Some(new) = table.row_key(&values).zip(table.row(CERTAIN, &values)) else {
        return Ok(false);
    };
    match is_of_snapshot {
        true => index.write(table, key, old.as_deref(), Some(new.1)),
        false => replace(index, table, (key, old.as_deref()), new)?,
    }
    Ok(true)
}

/// The new row may have another key.
pub(super) fn replace(
    index: &mut Index,
    table: &Table,
    (old_key, old): (Vec<u8>, Option<&[u8]>),
    (key, row): (Vec<u8>, Vec<u8>),
) -> io::Result<()> {
    if key == old_key {
        index.change(table, key, old, Some(row));
    } else {
        index.change(table, old_key, old, None);
        let other = index.get(&key)?;
        index.change(table, key, other.as_deref(), Some(row));
    }
    Ok(())
}

/// A snapshot reads the table from its start, or after the key `last`. Doubts the rows that it has from there on.
pub(super) fn doubt(index: &mut Index, table: &Table, last: Option<&Image<'_>>) -> io::Result<()> {
    let mut values = table.values(None);
    let last = last.map(|image| {
        let known = table.overlay(&mut values, image.iter());
        known.and_then(|()| table.integers(&values)).ok_or_else(malformed)
    });
    let last = last.transpose()?;
    let (rows, mut keys) = (table.rows(), Scan::new(&table.rows()));
    if !table.has_doubts && index.next(&rows, &rows)?.is_some() {
        let (mut tables, table) =
            (index.tables.clone(), Table { has_doubts: true, ..table.clone() });
        tables.insert(table.name.clone(), Arc::new(table));
        index.set_tables(tables)?;
    }
    while let Some(key) = keys.next(index)? {
        let Some(old) = index.get(&key)? else { continue };
        if last.is_none() || table.integers(&table.values(Some(&old))) > last {
            let doubted = [&[DOUBTED][..], old.get(1..).unwrap_or_default()].concat();
            index.write(table, key, Some(&old), Some(doubted));
            index.make_room()?;
        }
    }
    Ok(())
}

/// At the snapshot's end: removes the rows that are still doubted, and gives `deleted` the values of each.
pub(super) fn sweep(
    index: &mut Index,
    table: &Table,
    mut deleted: impl FnMut(&[&[u8]]) -> io::Result<()>,
) -> io::Result<()> {
    let mut keys = Scan::new(&table.rows());
    while let Some(key) = keys.next(index)? {
        if let Some(row) = index.get(&key)?.filter(|row| row.first() == Some(&DOUBTED)) {
            deleted(&table.values(Some(&row)))?;
            index.change(table, key, Some(&row), None);
            index.make_room()?;
        }
    }
    Ok(())
}
