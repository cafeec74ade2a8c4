//! The columns of a table after ALTER TABLE, and where their values come from.

use std::collections::BTreeMap;

use super::charset::same;
use super::collated::Collated;
use super::defaults::{self, DefaultSpec};
use super::parse::{Alteration, ColumnChange, Dropped, Position, fit_varchar};
use super::session::Session;
use super::{Column, Doubt, Kind, Origin, Table, charset, conversion, labels};

/// What is known of a column of the new definition, besides the [`Column`].
#[derive(Debug, Clone, Default)]
pub struct Source {
    /// Its position in the old definition.
    pub old: Option<usize>,
    /// The position of the clause that defines it.
    clause: Option<usize>,
    default: Option<DefaultSpec>,
}

/// Sets the columns of `table`, which is a copy of `old` with its new default character set.
///
/// # Errors
/// What does not fit the known definition.
pub fn rearrange(
    session: &Session,
    old: &Table,
    table: &mut Table,
    clauses: &Alteration,
) -> Result<Vec<Source>, String> {
    let find = |name: &str, optional: bool| {
        let position = old.columns.iter().position(|column| same(&column.name, name));
        if position.is_some() || optional { Ok(position) } else { Err(unknown(name)) }
    };
    let mut all: Vec<(Column, Source)> = (old.columns.iter().cloned().enumerate())
        .map(|(at, column)| (column, Source { old: Some(at), ..Source::default() }))
        .collect();
    for (_, name, if_exists) in clauses.drops.iter().filter(|drop| drop.0 == Dropped::Column) {
        let position = find(name, *if_exists)?;
        all.retain(|(_, source)| source.old != position);
    }
    if clauses.drops_versioning || clauses.columns.iter().any(|change| change.spec.row_end) {
        all.retain(|(column, _)| !column.is_implicit);
    }
    for (from, to, if_exists) in &clauses.renamed_columns {
        let position = find(from, *if_exists)?;
        if let Some((column, _)) = all.iter_mut().find(|(_, source)| source.old == position) {
            column.name.clone_from(to);
        }
    }
    define(session, old, table, clauses, &mut all)?;
    all.sort_by_key(|(column, _)| column.is_implicit);
    for (name, default) in &clauses.defaults {
        if let Some((column, source)) = all.iter_mut().find(|(one, _)| same(&one.name, name)) {
            column.default = default.as_ref().and_then(|d| defaults::shown(session, column, d));
            source.default.clone_from(default);
        }
    }
    let sources;
    (table.columns, sources) = all.into_iter().unzip::<_, _, Vec<Column>, Vec<Source>>();
    follow_renames(old, table, &sources);
    Ok(sources)
}

/// Carries out ADD, MODIFY and CHANGE.
fn define(
    session: &Session,
    old: &Table,
    table: &mut Table,
    clauses: &Alteration,
    all: &mut Vec<(Column, Source)>,
) -> Result<(), String> {
    let mut placed = Vec::new();
    for (at, change) in clauses.columns.iter().enumerate() {
        let name = &change.spec.name;
        if is_skipped(old, clauses, at, change) {
            if !change.spec.keys.is_empty() {
                let why = format!("the keys of the skipped column {name} may have been added");
                table.make_stale(Doubt::Keys, why);
            }
            continue;
        }
        let position = change.old_name.as_ref().and_then(|name| old.position(name));
        let source =
            Source { old: position, clause: Some(at), default: change.spec.default.clone() };
        change.spec.note_doubts(table);
        let entry = (change.spec.resolve(session, table), source);
        if position.is_some() {
            let slot = all.iter_mut().find(|(_, one)| one.old == position && one.clause.is_none());
            *slot.ok_or_else(|| format!("column {name} is changed twice"))? = entry;
            placed.push((at, change, None));
            continue;
        }
        placed.push((at, change, Some(entry)));
    }
    for (at, change, added) in placed {
        // MariaDB's MODIFY of a column that the same statement adds takes it out, and adds it again.
        if let Some(name) = change.old_name.as_ref().filter(|_| added.is_some()) {
            let is_it = |(column, source): &(Column, Source)| {
                session.mariadb && source.old.is_none() && same(&column.name, name)
            };
            let earlier = all.iter().position(is_it).ok_or_else(|| unknown(name))?;
            all.remove(earlier);
            table.make_stale(Doubt::Keys, format!("column {name} is added and changed at once"));
        }
        all.extend(added);
        place(all, at, change.position.as_ref())?;
    }
    Ok(())
}

/// The server changes the expressions that name a renamed column.
fn follow_renames(old: &Table, table: &mut Table, sources: &[Source]) {
    let pairs = sources
        .iter()
        .zip(&table.columns)
        .filter_map(|(source, new)| Some((&old.columns[source.old?].name, &new.name)));
    let renames: BTreeMap<String, String> = pairs
        .filter(|(from, to)| from != to)
        .map(|(from, to)| (from.to_lowercase(), to.to_lowercase()))
        .collect();
    let new_name = |name: &str| renames.get(name).map_or(name, String::as_str).to_owned();
    for (column, _) in
        table.columns.iter_mut().zip(sources).filter(|(_, source)| source.clause.is_none())
    {
        column.inputs = column.inputs.iter().map(|name| new_name(name)).collect();
        column.formula.iter_mut().for_each(|formula| formula.rename(&new_name));
    }
    if let Some(key) = table.partitions.as_mut().and_then(|partitions| partitions.key.as_mut()) {
        key.column = new_name(&key.column);
    }
}

fn unknown(column: &str) -> String {
    format!("column {column} is not known")
}

/// Whether IF EXISTS or IF NOT EXISTS cancels a clause. They look at the old table and at earlier clauses.
fn is_skipped(old: &Table, clauses: &Alteration, at: usize, change: &ColumnChange) -> bool {
    let name = change.old_name.as_ref().unwrap_or(&change.spec.name);
    let earlier = || clauses.columns.iter().take(at).any(|other| same(&other.spec.name, name));
    change.conditional
        && match change.old_name {
            Some(_) => old.position(name).is_none(),
            None => old.position(name).is_some() || earlier(),
        }
}

/// Moves the column of a clause. AFTER refers to the new names.
fn place(
    all: &mut Vec<(Column, Source)>,
    clause: usize,
    to: Option<&Position>,
) -> Result<(), String> {
    let from = all.iter().position(|(_, source)| source.clause == Some(clause));
    let (Some(from), Some(to)) = (from, to) else { return Ok(()) };
    let entry = all.remove(from);
    let to = match to {
        Position::First => 0,
        Position::After(name) => {
            1 + all
                .iter()
                .position(|(one, _)| same(&one.name, name))
                .ok_or_else(|| unknown(name))?
        }
    };
    all.insert(to, entry);
    Ok(())
}

/// `CONVERT TO CHARACTER SET`. A TEXT type grows to hold as many characters as before.
pub fn convert(table: &mut Table, sources: &[Source], to: &Collated) {
    let mut doubts = Vec::new();
    for (column, source) in table.columns.iter_mut().zip(sources) {
        let own = match &column.kind {
            Kind::Text { charset, .. } => Some(charset),
            _ => column.labels.as_ref().map(|labels| &labels.charset),
        };
        // A column that names another character set in the same statement is converted too. Its length differs by
        // flavor, and its labels are not known.
        let names_other =
            source.clause.is_some() && own.is_some_and(|own| *own != to.charset && own != "binary");
        let is_certain = match column.kind {
            Kind::Text { .. } => {
                column.collation = to.collation.clone().filter(|_| source.clause.is_none());
                convert_text(column, &to.charset);
                !names_other
            }
            Kind::Enum(_) | Kind::Set(_) => convert_labels(column, &to.charset),
            _ => true,
        };
        if !is_certain || to.charset == "binary" || to.charset.is_empty() {
            let is_unknown =
                names_other && !matches!(column.kind, Kind::Text { .. }) || to.charset.is_empty();
            let doubt = if is_unknown { Doubt::Columns } else { Doubt::Rows };
            doubts.push((
                doubt,
                format!("CONVERT TO CHARACTER SET may change column {}", column.name),
            ));
        }
    }
    for (doubt, why) in doubts {
        table.make_stale(doubt, why);
    }
}

fn convert_text(column: &mut Column, to: &str) {
    let Kind::Text { length, fixed, charset } = &mut column.kind else { return };
    if charset == to {
        return;
    }
    if column.details.blob {
        let characters = *length / charset::width(charset);
        *length = charset::blob_length(characters.saturating_mul(charset::width(to)));
    }
    fit_varchar(length, &mut column.details, to);
    to.clone_into(charset);
    if to == "binary" {
        let binary = Kind::Binary { length: *length, fixed: *fixed };
        (column.kind, column.collation) = (binary, None);
    }
}

/// Returns whether each row certainly keeps its label.
fn convert_labels(column: &mut Column, to: &str) -> bool {
    let before = labels::labels_of(column);
    labels::convert(column, to);
    charset::extends_ascii(to)
        && before.iter().all(|label| label.text().is_some_and(str::is_ascii))
        && labels::labels_of(column) == before
}

/// Where the values of each column of `table` come from.
///
/// # Errors
/// Why that is not known.
pub fn origins(
    session: &Session,
    strict: bool,
    (old, table): (&Table, &Table),
    sources: &[Source],
    converted: bool,
) -> Result<Vec<Origin>, String> {
    let origin = |(column, source): (&Column, &Source)| {
        let Some((at, before)) = source.old.and_then(|at| Some((at, old.columns.get(at)?))) else {
            let value = defaults::filled(session, column, source.default.as_ref());
            return value
                .map(Origin::Filled)
                .map_err(|why| format!("new column {} {why}", column.name));
        };
        let redefined = source.clause.is_some();
        let is_input = || {
            let name = column.name.to_lowercase();
            table.columns.iter().any(|other| other.inputs.contains(&name))
        };
        let kept = if redefined && column.generated.is_some() {
            Err("is generated and has a new definition")
        } else if !computes_alike(before, column, redefined || converted) && is_input() {
            Err("has a new type, and a generated column depends on it")
        } else {
            conversion::origin(session, strict, (at, before), column)
        };
        kept.map_err(|why| format!("column {} {why}", column.name))
    };
    table.columns.iter().zip(sources).map(origin).collect()
}

/// Whether an expression gives the same for a value in both columns. Collations are not known here.
fn computes_alike(old: &Column, new: &Column, redefined: bool) -> bool {
    match (&old.kind, &new.kind) {
        _ if !redefined => true,
        (Kind::Geometry, Kind::Geometry) => true,
        _ if old.details != new.details || new.details.zerofill => false,
        (Kind::Integer { unsigned: was, .. }, Kind::Integer { unsigned, .. }) => was == unsigned,
        (Kind::Text { .. } | Kind::Enum(_) | Kind::Set(_), _) => false,
        (old, new) => old == new,
    }
}
