//! Computes the usual expressions of virtual columns: invoice numbers, and parts of a date.

use plimsoll_mysql::changes::Value;
use plimsoll_node::wall_clock::Time;

use super::{Column, Formula, Kind, Table, charset, temporal};

/// The longest result of LPAD and RPAD that is computed.
const PADDED_MAX: usize = 1024;
/// NULL among their arguments makes their result NULL.
const STRICT: [&str; 18] = [
    "concat",
    "lpad",
    "rpad",
    "hex",
    "+",
    "-",
    "*",
    "/",
    "div",
    "mod",
    "from_unixtime",
    "date_format",
    "date",
    "year",
    "month",
    "dayofmonth",
    "hour",
    "minute",
];

/// Seconds east of UTC at a second since 1970, if it is known.
pub type Zone<'a> = &'a dyn Fn(i64) -> Option<i32>;

#[derive(Debug, Clone, PartialEq)]
enum Computed {
    Null,
    Integer(i128),
    /// The result of `/`, in ten thousandths. Only FROM_UNIXTIME takes it.
    Quotient(i128),
    Text(String),
}

impl Formula {
    pub(super) fn rename(&mut self, new_name: &impl Fn(&str) -> String) {
        match self {
            Formula::Column(name) => *name = new_name(name),
            Formula::Call(_, arguments) => {
                arguments.iter_mut().for_each(|one| one.rename(new_name))
            }
            Formula::Integer(_) | Formula::Text(_) => {}
        }
    }

    /// As a row event has it in `column`. `None` if it is not known.
    pub(super) fn value(
        &self,
        table: &Table,
        column: &Column,
        row: &[Value],
        zone: Zone<'_>,
    ) -> Option<Value> {
        if let (Formula::Column(name), Kind::Timestamp(_)) = (self, &column.kind) {
            let at = table.position(name).filter(|at| table.columns[*at].kind == column.kind)?;
            return survives_local_time(&row[at], zone).then(|| row[at].clone());
        }
        stored(column, &self.compute(table, row, zone)?)
    }

    fn compute(&self, table: &Table, row: &[Value], zone: Zone<'_>) -> Option<Computed> {
        match self {
            Formula::Integer(number) => Some(Computed::Integer((*number).into())),
            Formula::Text(text) => Some(Computed::Text(text.clone())),
            Formula::Column(name) => {
                let at = table.position(name)?;
                operand(&table.columns[at], &row[at], zone)
            }
            Formula::Call(name, arguments) => {
                let arguments = arguments.iter().map(|one| one.compute(table, row, zone));
                call(name, &arguments.collect::<Option<Vec<_>>>()?, zone)
            }
        }
    }
}

/// A copy of a TIMESTAMP is converted to local time and back, which is ambiguous where clocks go back.
fn survives_local_time(timestamp: &Value, zone: Zone<'_>) -> bool {
    const DAY: i64 = 24 * 3600;
    let Value::Text(text) = timestamp else { return true };
    // Only the zero value is no time.
    let Ok(second) = text.parse::<Time>().map(|time| time.micros() / 1_000_000) else {
        return true;
    };
    let Some((before, after)) = zone((second - DAY).max(0)).zip(zone(second + DAY)) else {
        return false;
    };
    let back = i64::from(before - after);
    back <= 0 || zone(second - back) == zone(second + back)
}

/// `YYYY-MM-DD HH:MM:SS`.
fn local_time(second: i64, zone: Zone<'_>) -> Option<String> {
    let local = (i64::from(u32::try_from(second).ok()?) + i64::from(zone(second)?)) * 1_000_000;
    Some(Time::from_micros(local).to_string().get(..19)?.replace('T', " "))
}

/// What `DATE_FORMAT` gives for a date or datetime.
fn date_format(time: &str, format: &str) -> Option<String> {
    time.get(4..5).filter(|dash| *dash == "-")?;
    let (mut letters, mut text) = (format.chars(), String::new());
    while let Some(letter) = letters.next() {
        if letter != '%' {
            text.push(letter);
            continue;
        }
        text.push_str(time.get(match letters.next()? {
            'Y' => 0..4,
            'y' => 2..4,
            'm' => 5..7,
            'd' => 8..10,
            'H' => 11..13,
            'i' => 14..16,
            's' | 'S' => 17..19,
            'T' => 11..19,
            _ => return None,
        })?);
    }
    Some(text)
}

fn operand(column: &Column, value: &Value, zone: Zone<'_>) -> Option<Computed> {
    Some(match (&column.kind, value) {
        (_, Value::Null) => Computed::Null,
        _ if column.details.zerofill => return None,
        (Kind::Integer { .. } | Kind::Year, Value::Integer(number)) => {
            Computed::Integer((*number).into())
        }
        (Kind::Integer { .. }, Value::Text(text)) => Computed::Integer(text.parse().ok()?),
        (Kind::Text { .. } | Kind::Enum(_) | Kind::Date, Value::Text(text)) => {
            Computed::Text(text.to_string())
        }
        (Kind::Datetime(_), Value::Text(text)) => Computed::Text(text.replace('T', " ")),
        (Kind::Timestamp(_), Value::Text(text)) if text.starts_with("0000") => {
            Computed::Text(text.replace('T', " ").trim_end_matches('Z').to_owned())
        }
        (Kind::Timestamp(_), Value::Text(text)) => {
            let local = local_time(text.parse::<Time>().ok()?.micros() / 1_000_000, zone)?;
            Computed::Text(local + text.get(19..)?.trim_end_matches('Z'))
        }
        _ => return None,
    })
}

impl Computed {
    fn text(&self) -> Option<String> {
        match self {
            Computed::Null | Computed::Quotient(_) => None,
            Computed::Integer(number) => Some(number.to_string()),
            Computed::Text(text) => Some(text.clone()),
        }
    }
}

fn call(name: &str, arguments: &[Computed], zone: Zone<'_>) -> Option<Computed> {
    use Computed::{Integer, Null, Quotient, Text};
    let part = |time: &str, format| date_format(time, format)?.parse().ok().map(Integer);
    Some(match (name, arguments) {
        ("from_unixtime", [Quotient(time @ 0..)]) => {
            let whole = local_time(i64::try_from(time / 10_000).ok()?, zone)?;
            Text(format!("{whole}.{:04}", time % 10_000))
        }
        _ if arguments.iter().any(|one| matches!(one, Quotient(_))) => return None,
        ("ifnull" | "coalesce", _) => {
            arguments.iter().find(|one| **one != Null).cloned().unwrap_or(Null)
        }
        ("concat_ws", [Text(separator), rest @ ..]) => {
            Text(rest.iter().filter_map(Computed::text).collect::<Vec<_>>().join(separator))
        }
        _ if STRICT.contains(&name) && arguments.contains(&Null) => Null,
        ("concat", _) => Text(arguments.iter().filter_map(Computed::text).collect()),
        ("lpad" | "rpad", [value, Integer(length), filler]) => {
            let length = usize::try_from(*length).ok().filter(|length| *length <= PADDED_MAX)?;
            let value: String = value.text()?.chars().take(length).collect();
            let filler = filler.text().filter(|filler| !filler.is_empty())?;
            let padding: String =
                filler.chars().cycle().take(length - value.chars().count()).collect();
            Text(if name == "lpad" { padding + &value } else { value + &padding })
        }
        ("from_unixtime", [Integer(second)]) => {
            Text(local_time(i64::try_from(*second).ok()?, zone)?)
        }
        ("from_unixtime", [Integer(second), Text(format)]) => {
            Text(date_format(&local_time(i64::try_from(*second).ok()?, zone)?, format)?)
        }
        ("date_format", [Text(time), Text(format)]) => Text(date_format(time, format)?),
        ("date", [Text(time)]) => Text(date_format(time, "%Y-%m-%d")?),
        ("year", [Text(time)]) => part(time, "%Y")?,
        ("month", [Text(time)]) => part(time, "%m")?,
        ("dayofmonth", [Text(time)]) => part(time, "%d")?,
        ("hour", [Text(time)]) => part(time, "%H")?,
        ("minute", [Text(time)]) => part(time, "%i")?,
        ("hex", [Integer(number @ 0..)]) => Text(format!("{number:X}")),
        ("+", [Integer(one), Integer(other)]) => Integer(one.checked_add(*other)?),
        ("-", [Integer(one), Integer(other)]) => Integer(one.checked_sub(*other)?),
        ("*", [Integer(one), Integer(other)]) => Integer(one.checked_mul(*other)?),
        ("/", [Integer(one), Integer(other)]) => {
            let scaled = one.checked_mul(10_000)?;
            Quotient(scaled.checked_div(*other).filter(|quotient| quotient * other == scaled)?)
        }
        ("div", [Integer(one), Integer(other)]) => Integer(one.checked_div(*other)?),
        ("mod", [Integer(one), Integer(other)]) => Integer(one.checked_rem(*other)?),
        _ => return None,
    })
}

/// As a row event has it. `None` if the server would cut or convert it.
fn stored(column: &Column, computed: &Computed) -> Option<Value> {
    match (&column.kind, computed) {
        (_, Computed::Null) => Some(Value::Null),
        (Kind::Integer { .. }, Computed::Integer(number)) => {
            super::defaults::exact_number(column, &number.to_string())
        }
        (Kind::Year, Computed::Integer(year @ 1901..=2155)) => {
            Some(Value::Integer(i64::try_from(*year).ok()?))
        }
        // MySQL rounds the fraction first, which can give the next day.
        (Kind::Date, Computed::Text(time)) if time.get(11..21) >= Some("23:59:59.5") => None,
        (Kind::Date, Computed::Text(time)) => date_format(time, "%Y-%m-%d").map(Value::text),
        (Kind::Datetime(_), Computed::Text(time)) => {
            Some(Value::text(temporal::literal(&column.kind, time)?.replace(' ', "T")))
        }
        (Kind::Text { length, fixed, charset }, _) => {
            let text = computed.text()?;
            let fits = text.len() as u64 <= *length
                || !column.details.blob && text.chars().count() as u64 <= *length;
            (fits && charset::holds(charset, &text) && !(*fixed && text.ends_with(' ')))
                .then_some(Value::text(text))
        }
        _ => None,
    }
}
