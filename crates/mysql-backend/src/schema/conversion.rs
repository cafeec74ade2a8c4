//! What becomes of a column's values when its definition changes.

use super::charset::{self, BLOB_LENGTHS};
use super::session::{Session, Zone, mode};
use super::{Column, Generated, Kind, Origin};

/// `strict`: the statement would have failed on a value that does not fit.
///
/// # Errors
/// How values may have changed.
pub fn origin(
    session: &Session,
    strict: bool,
    (at, old): (usize, &Column),
    new: &Column,
) -> Result<Origin, &'static str> {
    if old.generated == Some(Generated::Virtual) && new.generated.is_none() {
        return Err("is no longer generated");
    }
    // NULL gets a new number, and so does 0 in a column that was not AUTO_INCREMENT.
    let keeps_zero = old.auto_increment || session.has(mode::NO_AUTO_VALUE_ON_ZERO);
    if new.auto_increment && (old.nullable || !keeps_zero) {
        return Err("becomes AUTO_INCREMENT, which renumbers NULL and 0");
    }
    // In a TIMESTAMP, NULL becomes the current time even in strict mode.
    if old.nullable && !new.nullable && (!strict || matches!(new.kind, Kind::Timestamp(_))) {
        return Err("becomes NOT NULL, which may replace NULL");
    }
    let same = old.kind == new.kind && old.details == new.details;
    if same || type_keeps_values(session, strict, old, new) {
        return Ok(Origin::Column(at));
    }
    match (&old.kind, &new.kind) {
        // Strict mode fails unless only spaces are cut.
        (
            Kind::Text { charset: from, fixed: was_fixed, .. },
            Kind::Text { charset: to, length, fixed },
        ) if from == to
            && !new.details.blob
            && !(*was_fixed && session.has(mode::PAD_CHAR_TO_FULL_LENGTH)) =>
        {
            Ok(Origin::Cut { column: at, length: *length, trimmed: *fixed })
        }
        _ => Err("has a new type that may change its values"),
    }
}

fn type_keeps_values(session: &Session, strict: bool, old: &Column, new: &Column) -> bool {
    let keeps_sign = strict || old.details.unsigned || !new.details.unsigned;
    match (&old.kind, &new.kind) {
        (&Kind::Integer { bytes: from, unsigned: was }, &Kind::Integer { bytes, unsigned }) => {
            strict || was == unsigned && bytes >= from || was && bytes > from
        }
        (&Kind::Integer { bytes, unsigned }, &Kind::Decimal { precision, scale }) => {
            let digits = (1_u128 << (8 * bytes.min(8))).ilog10() + 1;
            strict
                || (unsigned || keeps_sign) && u32::from(precision.saturating_sub(scale)) >= digits
        }
        (&Kind::Decimal { precision: had, scale: from }, &Kind::Decimal { precision, scale }) => {
            let wider = precision.saturating_sub(scale) >= had.saturating_sub(from);
            scale >= from && keeps_sign && (strict || wider)
        }
        (Kind::Float, Kind::Float | Kind::Double) | (Kind::Double, Kind::Double) => {
            keeps_sign && new.details.digits.is_none()
        }
        (Kind::Geometry, Kind::Geometry) => true,
        (Kind::Time(from), Kind::Time(to)) => to >= from,
        // Outside strict mode an invalid date becomes the zero date.
        (Kind::Datetime(from), Kind::Datetime(to)) => to >= from && strict,
        (Kind::Date, Kind::Datetime(_)) => strict,
        // MySQL converts through local time, which has an ambiguous hour.
        (Kind::Timestamp(from), Kind::Timestamp(to)) => {
            to >= from && (session.mariadb || session.zone != Zone::Unknown)
        }
        (Kind::Text { .. }, Kind::Text { .. }) => text_keeps_values(session, strict, old, new),
        (&Kind::Binary { length: from, .. }, &Kind::Binary { length, fixed: false }) => {
            length >= from
        }
        (Kind::Enum(from), Kind::Enum(to)) => to.starts_with(from) || strict && relabels(from, to),
        (Kind::Set(from), Kind::Set(to)) => to.starts_with(from),
        (Kind::Enum(labels), Kind::Text { length, charset, .. }) => labels.iter().all(|label| {
            let width = if new.details.blob { charset::width(charset) } else { 1 };
            // A shown label has `?` for a character that utf8mb3 lacks.
            label.chars().count() as u64 * width <= *length
                && charset::holds(charset, label)
                && !label.contains('?')
                && !label.ends_with(' ')
        }),
        _ => false,
    }
}

/// The server finds each value among the new labels, and fails unless one is equal in the collation or the value
/// is a number.
fn relabels(from: &[String], to: &[String]) -> bool {
    let plain = |label: &String| label.bytes().all(|byte| matches!(byte, b' '..=b'~'));
    // Each label is compared with each.
    from.len().max(to.len()) <= 1000
        && from.iter().all(|label| {
            to.contains(label)
                || label.starts_with(|letter: char| letter.is_ascii_alphabetic())
                    && plain(label)
                    && to.iter().all(|other| plain(other) && !other.eq_ignore_ascii_case(label))
        })
}

fn text_keeps_values(session: &Session, strict: bool, old: &Column, new: &Column) -> bool {
    let (
        Kind::Text { length: had, fixed: was_fixed, charset: from },
        Kind::Text { length, fixed, charset: to },
    ) = (&old.kind, &new.kind)
    else {
        return false;
    };
    // CHAR drops trailing spaces.
    let keeps_spaces = match (was_fixed, fixed) {
        (false, true) => false,
        (true, false) => !session.has(mode::PAD_CHAR_TO_FULL_LENGTH),
        _ => true,
    };
    let same_bytes = from == to || from == "utf8mb3" && to == "utf8mb4";
    let needed = match new.details.blob {
        true if old.details.blob && same_bytes => *had,
        true => had.saturating_mul(charset::width(to)).min(BLOB_LENGTHS[3]),
        false => *had,
    };
    // Strict mode cuts trailing spaces without an error, but CHAR has none.
    keeps_spaces && charset::is_superset(to, from) && (*length >= needed || strict && *was_fixed)
}
