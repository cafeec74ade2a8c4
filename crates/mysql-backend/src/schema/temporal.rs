//! Dates and times, in the text of a row event.

use plimsoll_node::wall_clock::Time;

use super::session::{Session, Zone};
use super::{DateFunction, Kind};

const ZERO_DATE: &str = "0000-00-00";

/// Whether `text` has digits where `pattern` has zeros, and is equal elsewhere.
fn has_form(text: &str, pattern: &str) -> bool {
    let fits = |(byte, wanted): (u8, u8)| byte == wanted || wanted == b'0' && byte.is_ascii_digit();
    text.len() == pattern.len() && text.bytes().zip(pattern.bytes()).all(fits)
}

/// The point and `digits` digits. `None` if the server would round.
fn fraction(written: &str, digits: u8) -> Option<String> {
    let (written, digits) = (written.trim_end_matches('0'), usize::from(digits));
    let exact = written.len() <= digits && written.bytes().all(|byte| byte.is_ascii_digit());
    exact.then(|| if digits == 0 { String::new() } else { format!(".{written:0<digits$}") })
}

fn clock(text: &str, digits: u8) -> Option<String> {
    let (whole, written) = text.split_once('.').unwrap_or((text, ""));
    let whole = if has_form(whole, "00:00") { format!("{whole}:00") } else { whole.to_owned() };
    let numbers: Vec<u16> = whole.split(':').map_while(|part| part.parse().ok()).collect();
    let valid = (has_form(&whole, "00:00:00") || has_form(&whole, "000:00:00"))
        && matches!(numbers[..], [..=838, ..60, ..60]);
    let [hours, minutes, seconds] = numbers[..] else { return None };
    valid.then_some(format!("{hours:02}:{minutes:02}:{seconds:02}{}", fraction(written, digits)?))
}

/// A literal as `SHOW CREATE TABLE` writes it, if it is in one of the usual forms.
pub fn literal(kind: &Kind, text: &str) -> Option<String> {
    let digits = match *kind {
        Kind::Time(digits) => {
            let (sign, text) = text.strip_prefix('-').map_or(("", text), |text| ("-", text));
            let clock = clock(if text == "0" { "00:00" } else { text }, digits)?;
            let zero = clock.bytes().all(|byte| b"0:.".contains(&byte));
            return Some(format!("{}{clock}", if zero { "" } else { sign }));
        }
        Kind::Datetime(digits) | Kind::Timestamp(digits) => digits,
        _ => 0,
    };
    let text = if text == "0" { ZERO_DATE } else { text };
    let (date, time) = text.split_once([' ', 'T']).unwrap_or((text, "00:00"));
    let time = clock(time, digits)?;
    let midnight = time.bytes().all(|byte| b"0:.".contains(&byte));
    let valid = date == ZERO_DATE && midnight
        || has_form(date, ZERO_DATE) && format!("{date} {time}").parse::<Time>().is_ok();
    match kind {
        Kind::Date => (valid && midnight).then(|| date.to_owned()),
        _ => valid.then(|| format!("{date} {time}")),
    }
}

/// The value of a result of [`literal`]. `None` if it depends on a time zone that is not known.
pub fn value(session: &Session, kind: &Kind, literal: &str) -> Option<String> {
    let text = literal.replace(' ', "T");
    match (kind, session.zone) {
        (Kind::Timestamp(_), _) if text.starts_with(ZERO_DATE) => Some(format!("{text}Z")),
        (&Kind::Timestamp(digits), Zone::Fixed(offset)) => {
            let micros = text.parse::<Time>().ok()?.micros() - i64::from(offset) * 1_000_000;
            // TIMESTAMP ends in 2038 on most servers.
            let in_range = (1_000_000..i64::from(i32::MAX) * 1_000_000).contains(&micros);
            in_range.then_some(format!("{}Z", instant(micros, digits)?))
        }
        (Kind::Timestamp(_), _) => None,
        _ => Some(text),
    }
}

/// `CURRENT_TIMESTAMP` in a column. `None` if it depends on a time zone that is not known.
pub fn now(session: &Session, kind: &Kind) -> Option<String> {
    match (kind, session.zone) {
        (&Kind::Timestamp(digits), _) => Some(format!("{}Z", instant(session.micros, digits)?)),
        (&Kind::Datetime(digits), Zone::Fixed(offset)) => {
            instant(session.micros + i64::from(offset) * 1_000_000, digits)
        }
        _ => None,
    }
}

/// A function of a date or time in a partition's bound.
pub fn computed(session: &Session, function: DateFunction, text: &str) -> Option<i64> {
    /// `TO_DAYS('1970-01-01')`.
    const EPOCH_DAYS: i64 = 719_528;
    let text = literal(&Kind::Datetime(0), text)?;
    let seconds = text.parse::<Time>().ok()?.micros().div_euclid(1_000_000);
    match (function, session.zone) {
        (DateFunction::ToDays, _) => Some(seconds.div_euclid(86_400) + EPOCH_DAYS),
        (DateFunction::Year, _) => text.get(..4)?.parse().ok(),
        (DateFunction::Month, _) => text.get(5..7)?.parse().ok(),
        (DateFunction::UnixTimestamp, Zone::Fixed(offset)) => Some(seconds - i64::from(offset))
            .filter(|seconds| (1..i64::from(i32::MAX)).contains(seconds)),
        (DateFunction::UnixTimestamp, _) => None,
    }
}

fn instant(micros: i64, digits: u8) -> Option<String> {
    let length = if digits == 0 { 19 } else { 20 + usize::from(digits) };
    Time::from_micros(micros).to_string().get(..length).map(str::to_owned)
}
