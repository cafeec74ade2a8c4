//! Prints JSON with the server's spacing.

use std::fmt::{self, Display, Formatter};

use super::{DECIMAL, Json};

impl Display for Json {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Json::Plain(text) => f.write_str(text),
            Json::Double(value) if value.is_finite() => write_double(f, *value),
            Json::Double(_) => f.write_str("null"),
            Json::Typed(DECIMAL, digits) => f.write_str(digits),
            Json::Text(text) | Json::Typed(_, text) => write_quoted(f, text),
            Json::Array(values) => {
                f.write_str("[")?;
                for (index, value) in values.iter().enumerate() {
                    write!(f, "{}{value}", if index == 0 { "" } else { ", " })?;
                }
                f.write_str("]")
            }
            Json::Object(members) => {
                f.write_str("{")?;
                for (index, (key, value)) in members.iter().enumerate() {
                    f.write_str(if index == 0 { "" } else { ", " })?;
                    write_quoted(f, key)?;
                    write!(f, ": {value}")?;
                }
                f.write_str("}")
            }
        }
    }
}

/// As MySQL prints it: the fewest digits that identify the number. An exponent is used below 1e-15, and
/// for whole numbers from 1e15 on.
fn write_double(f: &mut Formatter<'_>, value: f64) -> fmt::Result {
    let shortest = format!("{:e}", value.abs());
    // Between two candidates that are equally near, the server takes the even one.
    let decimals = shortest.find('e').unwrap_or_default().saturating_sub(2);
    let even = format!("{:.decimals$e}", value.abs());
    let scientific = if even.parse() == Ok(value.abs()) { even } else { shortest };
    let (mantissa, exponent) = scientific.split_once('e').ok_or(fmt::Error)?;
    let exponent: isize = exponent.parse().map_err(|_| fmt::Error)?;
    let digits = mantissa.replace('.', "");
    let sign = if value.is_sign_negative() { "-" } else { "" };
    let places = exponent.unsigned_abs();
    match (exponent, digits.split_at_checked(places + 1)) {
        (-15..0, _) => write!(f, "{sign}0.{}{digits}", "0".repeat(places - 1)),
        (0.., Some((whole, fraction))) if !fraction.is_empty() => {
            write!(f, "{sign}{whole}.{fraction}")
        }
        (0..15, _) => write!(f, "{sign}{digits:0<width$}.0", width = places + 1),
        _ => write!(f, "{sign}{scientific}"),
    }
}

fn write_quoted(f: &mut Formatter<'_>, text: &str) -> fmt::Result {
    f.write_str(&serde_json::Value::from(text).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubles_are_printed_as_by_mysql() {
        let printed = "-0.0 1.0 -12.5 100000000000000.0 1e15 1.234567890123456e15 1234567890123456.2 \
                       1.5e300 0.0000001 0.0000000000000015 1e-16 5e-324";
        for text in printed.split(' ') {
            assert_eq!(Json::Double(text.parse().unwrap()).to_string(), text);
        }
    }
}
