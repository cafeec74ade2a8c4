//! The shapes of rows: their columns, and how many a backlog has.

use super::consumer::ROW;

/// What a row holds after its BIGINT key.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub enum Shape {
    /// Six columns, about 150 bytes.
    Narrow,
    /// 50 columns, about 650 bytes.
    Wide,
    /// A JSON document of about 1 kB.
    Json,
    /// About 4 kB of text, with quotes, line breaks and letters outside ASCII.
    Text,
}

/// A type, and an expression for its value in row number `n`.
pub type Column = (&'static str, String);

impl Shape {
    pub fn name(self) -> &'static str {
        match self {
            Shape::Narrow => "narrow",
            Shape::Wide => "wide",
            Shape::Json => "json",
            Shape::Text => "text",
        }
    }

    /// The rows of the backlog with large transactions, and of the one with single rows.
    pub fn rows(self) -> (u64, u64) {
        match self {
            Shape::Narrow => (2_000_000, 300_000),
            Shape::Wide => (300_000, 100_000),
            Shape::Json => (300_000, 100_000),
            Shape::Text => (80_000, 50_000),
        }
    }

    /// The last one ends with the byte by which the consumer counts rows.
    pub fn columns(self) -> Vec<Column> {
        let mut columns: Vec<Column> = match self {
            Shape::Narrow => scalars(0).into(),
            Shape::Wide => (0..12).flat_map(scalars).collect(),
            Shape::Json => vec![("JSON", document())],
            Shape::Text => vec![("TEXT", text())],
        };
        let end = char::from(ROW);
        columns.push(("VARCHAR(120)", format!("CONCAT(LEFT(SHA2(-n, 512), 90), '{end}')")));
        columns
    }
}

fn scalars(group: u32) -> [Column; 4] {
    let n = format!("n * 20 + {group}");
    [
        ("INT", format!("CRC32({n}) % 1000000")),
        ("DECIMAL(10,2)", format!("CRC32({n}) % 10000000 / 100")),
        ("DATETIME", format!("'2026-01-01' + INTERVAL CRC32({n}) % 30000000 SECOND")),
        ("VARCHAR(60)", format!("CONCAT(LEFT(SHA2({n}, 256), 18), '@example.com')")),
    ]
}

fn document() -> String {
    let item = |at: u32| {
        format!(
            "JSON_OBJECT('sku', CRC32(n * 20 + {at}), 'name', LEFT(SHA2(n * 20 + {at}, 256), 24), \
             'quantity', n % 9 + {at}, 'price', n * 0.25E0, 'gift', FALSE, 'tags', JSON_ARRAY('new', NULL))"
        )
    };
    let items = (0..7).map(item).collect::<Vec<_>>().join(", ");
    format!(
        "JSON_OBJECT('customer', JSON_OBJECT('id', n, 'city', 'Zürich'), 'items', JSON_ARRAY({items}))"
    )
}

fn text() -> String {
    let line = |at: u32| {
        format!(
            "SHA2(n * 20 + {at}, 512), ' is what \"the reader\" from Zürich has written in this line of the text.\\n'"
        )
    };
    format!("CONCAT({})", (0..20).map(line).collect::<Vec<_>>().join(", "))
}
