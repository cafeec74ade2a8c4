//! The differences from Debezium that `schemas/debezium.md` lists.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use crate::servers::changes::random_columns::{Column, Kind};

/// Debezium decodes their changes as another character set.
pub const MISREAD: [&str; 6] = ["armscii8", "geostd8", "hp8", "keybcs2", "koi8u", "swe7"];
/// The days since 1970 of the year 0, and of those that the Gregorian reform left out.
const ODD_DAYS: [std::ops::Range<i64>; 2] = [-719_528..-719_162, -141_437..-141_427];

/// Whether a column's values, which are not equal, differ only as listed.
pub fn is_listed(column: &Column, is_snapshot: bool, ours: &Value, theirs: &Value) -> bool {
    let has = |words: &str| column.definition.contains(words);
    match column.kind {
        Kind::Integer("BIGINT", _) => {
            ours.as_u64().is_some_and(|number| theirs.as_i64() == Some(number.cast_signed()))
        }
        Kind::Bit if is_snapshot && !column.is_nullable => {
            let bytes = |text: &Value| STANDARD.decode(text.as_str()?).ok();
            bytes(ours)
                .zip(bytes(theirs))
                .is_some_and(|(ours, theirs)| ours.iter().eq(theirs.iter().rev()))
        }
        Kind::Year => *ours == 0 && theirs.is_number(),
        Kind::Float("FLOAT") => is_near(ours, theirs, if is_snapshot { 1e-5 } else { 1.2e-7 }),
        Kind::Float(_) => is_near(ours, theirs, 1e-15),
        Kind::Vector => is_same_document(ours, theirs, 1.2e-7),
        Kind::Date | Kind::DateTime("DATETIME") => {
            let per_day = match column.kind {
                Kind::Date => 1,
                _ if has("(4)") || has("(5)") || has("(6)") => 86_400_000_000,
                _ => 86_400_000,
            };
            let day = ours.as_i64().map(|count| count.div_euclid(per_day));
            day.is_some_and(|day| ODD_DAYS.iter().any(|days| days.contains(&day)))
        }
        Kind::Bytes("BINARY", _) => has("(0)") && *ours == "",
        Kind::Text(..) => {
            let is_misread = MISREAD.iter().any(|name| has(&format!("SET {name}")));
            is_misread && !is_snapshot && ours.as_str().is_some_and(|text| !text.is_ascii())
        }
        Kind::Labels(_) => {
            let shown = |text: &str| text.replace(|it: char| it.len_utf16() == 2, "?");
            !is_snapshot && ours.as_str().is_some_and(|text| *theirs == shown(text))
        }
        Kind::Json => {
            let parse = |text: &Value| serde_json::from_str::<Value>(text.as_str()?).ok();
            let documents = parse(ours).zip(parse(theirs)).filter(|_| !is_snapshot);
            documents.is_some_and(|(ours, theirs)| is_same_document(&ours, &theirs, 1e-14))
        }
        _ => false,
    }
}

fn is_near(ours: &Value, theirs: &Value, share: f64) -> bool {
    // The smallest numbers have few digits.
    let least = if share > 1e-10 { 1e-44 } else { 1e-305 };
    let numbers = ours.as_f64().zip(theirs.as_f64());
    numbers.is_some_and(|(ours, theirs)| (ours - theirs).abs() <= (ours.abs() * share).max(least))
}

/// Numbers and times may be spelled differently.
fn is_same_document(ours: &Value, theirs: &Value, share: f64) -> bool {
    let is_same = |(ours, theirs)| is_same_document(ours, theirs, share);
    match (ours, theirs) {
        (Value::Array(ours), Value::Array(theirs)) => {
            ours.len() == theirs.len() && ours.iter().zip(theirs).all(is_same)
        }
        (Value::Object(ours), Value::Object(theirs)) => {
            ours.keys().eq(theirs.keys()) && ours.values().zip(theirs.values()).all(is_same)
        }
        (Value::String(time), Value::String(other)) if time.matches(':').count() == 2 => {
            let trimmed = time.trim_end_matches('0').trim_end_matches('.');
            time.starts_with('-') || trimmed == other
        }
        _ => ours == theirs || is_near(ours, theirs, share),
    }
}
