//! Random column definitions and values. Sessions are not strict, so the server clips what does not fit.

use crate::support::Flavor;
use crate::support::random::Choices;

/// A character set, its collations, and some of its characters.
#[derive(Clone)]
pub struct Charset {
    pub name: String,
    pub collations: Vec<String>,
    pub letters: Vec<char>,
}

impl Charset {
    /// Its clause for a column or a table, often with a collation.
    pub fn clause(&self, choices: &mut Choices) -> String {
        let collate = format!(" COLLATE {}", choices.one_of(&self.collations));
        format!("CHARACTER SET {}{}", self.name, choices.one_of(&["", collate.as_str()]))
    }
}

/// A column type, or a flavor of them.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Kind {
    Integer(&'static str, u32),
    Decimal,
    Float(&'static str),
    Bit,
    Year,
    Date,
    Time,
    DateTime(&'static str),
    /// A type name and its greatest length, if it takes one.
    Text(&'static str, u64),
    Bytes(&'static str, u64),
    Compressed(&'static str),
    Labels(&'static str),
    Json,
    Geometry,
    Vector,
    Uuid,
    Inet(&'static str),
    Generated(&'static str),
}

impl Kind {
    /// Whether `information_schema` calls it `name`, in upper case.
    fn is_named(self, name: &str) -> bool {
        use Kind::*;
        match self {
            Integer(own, _) | Text(own, _) | Bytes(own, _) => own == name,
            Float(own) | DateTime(own) | Labels(own) | Inet(own) => own == name,
            Compressed(_) | Generated(_) => false,
            _ => format!("{self:?}").to_uppercase() == name,
        }
    }
}

/// Every kind that the server has.
pub fn kinds(flavor: Flavor, version: (u32, u32)) -> Vec<Kind> {
    use Kind::*;
    let mut all = vec![Decimal, Bit, Year, Date, Time, Json, Geometry];
    all.extend([Integer("TINYINT", 8), Integer("SMALLINT", 16), Integer("MEDIUMINT", 24)]);
    all.extend([Integer("INT", 32), Integer("BIGINT", 64), Float("FLOAT"), Float("DOUBLE")]);
    all.extend([DateTime("DATETIME"), DateTime("TIMESTAMP"), Labels("ENUM"), Labels("SET")]);
    all.extend([Text("CHAR", 255), Text("VARCHAR", 400)]);
    all.extend([Bytes("BINARY", 255), Bytes("VARBINARY", 400)]);
    all.extend(["TINYTEXT", "TEXT", "MEDIUMTEXT", "LONGTEXT"].map(|name| Text(name, 0)));
    all.extend(["TINYBLOB", "BLOB", "MEDIUMBLOB", "LONGBLOB"].map(|name| Bytes(name, 0)));
    all.extend([Generated("VIRTUAL"), Generated("STORED")]);
    if flavor == Flavor::Mariadb {
        all.extend([Uuid, Inet("INET4"), Inet("INET6"), Compressed("TEXT")]);
        all.extend(["VARCHAR(60)", "VARCHAR(255)", "VARCHAR(900)"].map(Compressed));
    }
    if version >= if flavor == Flavor::Mariadb { (11, 7) } else { (9, 0) } {
        all.push(Vector);
    }
    all
}

/// A column of a random table.
pub struct Column {
    pub kind: Kind,
    pub definition: String,
    pub is_nullable: bool,
    letters: Vec<char>,
    /// Its length, precision or number of labels.
    size: u64,
    scale: u64,
}

impl Column {
    pub fn new(choices: &mut Choices, kind: Kind, charset: &Charset) -> Column {
        let (least, most) = match kind {
            Kind::Decimal => (1, 65),
            Kind::Bit | Kind::Labels("SET") => (1, 64),
            Kind::Labels(_) => (1, 300),
            Kind::Vector => (1, 9),
            Kind::Text(_, most) | Kind::Bytes(_, most) => (0, most),
            _ => (0, 6),
        };
        let any = choices.pick(least..most + 1);
        let size = choices.one_of(&[least, most, any, any]);
        let scale = choices.pick(0..size.min(30) + 1);
        let sign = choices.one_of(&["", "", " UNSIGNED", " ZEROFILL"]);
        let set = charset.clause(choices);
        let definition = match kind {
            Kind::Integer(name, _) | Kind::Float(name) => format!("{name}{sign}"),
            Kind::Decimal => format!("DECIMAL({size},{scale}){sign}"),
            Kind::Bit | Kind::Time | Kind::Vector => format!("{kind:?}({size})"),
            Kind::DateTime(name) => format!("{name}({size}) NULL"),
            Kind::Text(name, 0) => format!("{name} {set}"),
            Kind::Text(name, _) => format!("{name}({size}) {set}"),
            Kind::Bytes(name, 0) | Kind::Inet(name) => name.to_owned(),
            Kind::Bytes(name, _) => format!("{name}({size})"),
            Kind::Compressed(name) => format!("{name} COMPRESSED {set}"),
            Kind::Labels(name) => format!("{name}({}) {set}", labels(choices, size, charset)),
            Kind::Generated(how) => match choices.pick(0..3) {
                0 => format!("INT AS (-id) {how}"),
                1 => format!("INT UNSIGNED AS (id + 4000000000) {how}"),
                _ => format!("VARCHAR(9) {set} AS (id + 1) {how}"),
            },
            Kind::Year | Kind::Date | Kind::Json | Kind::Geometry | Kind::Uuid => {
                format!("{kind:?}")
            }
        };
        Column {
            kind,
            definition,
            is_nullable: true,
            letters: charset.letters.clone(),
            size,
            scale,
        }
    }

    /// A column with this `column_type` and `extra` in `information_schema`, if it is of one of the `kinds`.
    pub fn existing(
        definition: &str,
        extra: &str,
        kinds: &[Kind],
        charset: Option<&Charset>,
    ) -> Option<Column> {
        let name = definition.split(['(', ' ']).next()?.to_uppercase();
        let kind = match name.as_str() {
            _ if extra.contains(" GENERATED") => Kind::Generated(""),
            // In MariaDB it may have a check for JSON.
            "LONGTEXT" => Kind::Json,
            _ => *kinds.iter().find(|kind| kind.is_named(&name))?,
        };
        let numbers = definition.split(|one: char| !one.is_ascii_digit());
        let mut numbers = numbers.filter_map(|digits| digits.parse::<u64>().ok());
        let (size, scale) = match kind {
            Kind::Labels(_) => (definition.split("','").count() as u64, 0),
            _ => (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0)),
        };
        let letters = charset.map(|charset| charset.letters.clone()).unwrap_or_default();
        Some(Column {
            kind,
            definition: definition.to_owned(),
            is_nullable: true,
            letters,
            size,
            scale,
        })
    }

    /// An SQL expression.
    pub fn value(&self, choices: &mut Choices) -> String {
        if self.is_nullable && !matches!(self.kind, Kind::Generated(_)) && choices.pick(0..8) == 0 {
            return "NULL".to_owned();
        }
        let sign = choices.one_of(&["", "-"]);
        match self.kind {
            Kind::Integer(_, bits) => format!("{sign}{}", bits_of(choices, bits.into())),
            Kind::Decimal => {
                let whole = digits(choices, self.size - self.scale);
                format!("{sign}0{whole}.{}0", digits(choices, self.scale))
            }
            Kind::Float(name) => float(choices, if name == "FLOAT" { 40 } else { 300 }),
            Kind::Bit | Kind::Labels("SET") => bits_of(choices, self.size).to_string(),
            Kind::Labels(_) => edge(choices, self.size).to_string(),
            Kind::Year => (1900 + edge(choices, 255)).to_string(),
            Kind::Date => format!("'{}'", date(choices, 0, 9999)),
            Kind::Time => format!("'{sign}{}'", clock(choices, 838)),
            Kind::DateTime(name) => {
                let (first, last) = if name == "DATETIME" { (0, 9999) } else { (1970, 2038) };
                format!("'{} {}'", date(choices, first, last), clock(choices, 23))
            }
            Kind::Text(..) | Kind::Compressed(_) => {
                let letters = (0..edge(choices, 12)).map(|_| choices.one_of(&self.letters));
                let text = hex::encode(letters.collect::<String>());
                let count = choices.one_of(&[1, 1, 40]);
                format!("REPEAT(_utf8mb4 X'{text}', {count})")
            }
            Kind::Bytes(..) => {
                let len = edge(choices, 9);
                format!("REPEAT(X'{}', {})", bytes(choices, len), choices.one_of(&[1, 1, 40]))
            }
            Kind::Json => format!("JSON_ARRAY({})", json(choices, 2)),
            Kind::Geometry => {
                let point = format!("POINT({}, {})", float(choices, 30), float(choices, 30));
                choices.one_of(&[format!("LINESTRING({point}, POINT(0, 1))"), point])
            }
            Kind::Vector => {
                let number = |_| (choices.pick(0..2000) as f32 / 7.0 - 99.0).to_le_bytes();
                format!("X'{}'", hex::encode((0..self.size).flat_map(number).collect::<Vec<_>>()))
            }
            Kind::Uuid => format!("'{}-1{}'", bytes(choices, 6), &bytes(choices, 10)[1..]),
            Kind::Inet(name) => {
                format!("X'{}'", bytes(choices, if name == "INET4" { 4 } else { 16 }))
            }
            Kind::Generated(_) => "DEFAULT".to_owned(),
        }
    }
}

/// The list of an ENUM or SET. Some have labels that the catalog shows alike, with a question mark.
fn labels(choices: &mut Choices, count: u64, charset: &Charset) -> String {
    let letters: Vec<char> = match choices.pick(0..2) {
        0 => charset.letters.iter().copied().filter(|letter| letter.is_alphabetic()).collect(),
        _ if charset.letters.contains(&'🚢') => vec!['👍', '👎', '?'],
        _ => vec!['?'],
    };
    let per_number = if letters.contains(&'?') { letters.len() as u64 } else { 1 };
    let labels = (0..count).zip(letters.iter().cycle());
    labels.map(|(n, one)| format!("'{one}{}'", n / per_number)).collect::<Vec<_>>().join(",")
}

/// Up to `most`, and often at an end.
fn edge(choices: &mut Choices, most: u64) -> u64 {
    let any = choices.pick(0..most + 1);
    choices.one_of(&[0, most, any, any, any])
}

fn bits_of(choices: &mut Choices, bits: u64) -> u64 {
    let all = u64::MAX >> (64 - bits);
    let any = choices.pick(0..u64::MAX) & all;
    choices.one_of(&[0, 1, all, all / 2, all / 2 + 1, any, any])
}

fn digits(choices: &mut Choices, most: u64) -> String {
    let range = choices.one_of(&[0..10, 0..10, 9..10, 0..2]);
    (0..edge(choices, most)).map(|_| choices.pick(range.clone()).to_string()).collect()
}

fn bytes(choices: &mut Choices, len: u64) -> String {
    (0..len).map(|_| format!("{:02x}", edge(choices, 255))).collect()
}

fn float(choices: &mut Choices, exponent_max: u64) -> String {
    let (sign, exponent_sign) = (choices.one_of(&["", "-"]), choices.one_of(&["", "-"]));
    let most = choices.one_of(&[17, exponent_max]);
    let (first, rest) = (choices.pick(0..10), digits(choices, 17));
    format!("{sign}{first}.{rest}0e{exponent_sign}{}", choices.pick(0..most + 1))
}

fn date(choices: &mut Choices, first_year: u64, last_year: u64) -> String {
    let year = first_year + edge(choices, last_year - first_year);
    format!("{year:04}-{:02}-{:02}", edge(choices, 12), edge(choices, 31))
}

fn clock(choices: &mut Choices, hours: u64) -> String {
    let (hour, minute, second) = (edge(choices, hours), edge(choices, 59), edge(choices, 59));
    format!("{hour:02}:{minute:02}:{second:02}.{:06}", edge(choices, 999_999))
}

fn json(choices: &mut Choices, depth: u32) -> String {
    match choices.pick(if depth == 0 { 2 } else { 0 }..9) {
        0 => format!("JSON_ARRAY({}, {})", json(choices, depth - 1), json(choices, depth - 1)),
        1 => format!("JSON_OBJECT('é\"', {}, '', JSON_OBJECT())", json(choices, depth - 1)),
        2 | 3 => float(choices, 300),
        4 => {
            let bits = choices.one_of(&[16, 32, 64]);
            format!("{}{}", choices.one_of(&["", "-"]), bits_of(choices, bits))
        }
        5 => format!("-0{}.{}0", digits(choices, 20), digits(choices, 20)),
        6 => format!("CAST('-{}' AS TIME(6))", clock(choices, 837)),
        7 => format!("CAST('2024-02-29 {}' AS DATETIME(6))", clock(choices, 23)),
        _ => choices.one_of(&["NULL", "TRUE", "'\\0\\n\\\\/\u{7f}🚢'", "DATE'2024-01-02'"]).into(),
    }
}
