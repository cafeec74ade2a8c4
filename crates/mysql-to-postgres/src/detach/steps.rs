//! The statements that give a table its sequence, defaults, `ON UPDATE` timestamps and unique constraints.

use std::collections::BTreeSet;

use tokio_postgres::Client;

use super::clock;
use crate::Error;
use crate::layout::names::{self, literal, quoted, with_suffix};
use crate::layout::{Layout, Method, Type};
use crate::schema::{Column, ColumnDefault, Index, IndexKind, Kind, Table};

/// The statement that puts the schema `$1` on the default path. No row if that could affect anything else: the path has
/// been set, or the database has other relations.
const SEARCH_PATH: &str = "SELECT format(CASE WHEN pg_has_role(datdba,'USAGE') THEN 'ALTER DATABASE' \
    ELSE 'ALTER ROLE CURRENT_USER IN DATABASE' END||' %I SET search_path=%I,public', datname, $1::text) \
    FROM pg_database WHERE datname=current_database() \
    AND (SELECT reset_val=boot_val FROM pg_settings WHERE name='search_path') \
    AND NOT EXISTS (SELECT FROM pg_class JOIN pg_namespace n ON n.oid=relnamespace WHERE relkind IN ('r','p','v','m','f') \
    AND nspname !~ '^pg_' AND nspname::text NOT IN ('information_schema','plimsoll',$1::text))";

/// A table of the source.
#[derive(Clone, Copy)]
pub(super) struct Original<'a> {
    /// As of the replica's last record.
    pub table: &'a Table,
    /// Its copy.
    pub layout: &'a Layout,
    /// As the source shows it now, in UTC, if it answers.
    pub shown: Option<&'a Table>,
    /// The `SHOW CREATE TABLE` of that.
    pub sql: Option<&'a str>,
    /// Its database is a Django project's.
    pub is_djangos: bool,
    /// From [`clock::zone`].
    pub zone: Option<&'a str>,
}

impl Original<'_> {
    /// The lines of its definition that declare a column, index or constraint of this name.
    pub fn lines(&self, part: &str) -> String {
        let name = plimsoll_mysql::sql::quoted(part);
        self.lines_where(|line| match part {
            "PRIMARY" => line.starts_with("PRIMARY KEY"),
            _ => line.find('`').is_some_and(|at| line[at..].starts_with(&name)),
        })
    }

    pub fn lines_where(&self, fits: impl Fn(&str) -> bool) -> String {
        let items =
            self.sql.into_iter().flat_map(str::lines).filter_map(|it| it.strip_prefix("  "));
        let items = items.filter(|item| fits(item)).map(|item| item.trim_end_matches(','));
        items.collect::<Vec<_>>().join("\n")
    }

    /// The positions of these columns.
    pub fn positions(&self, names: &[String]) -> Option<Vec<usize>> {
        names.iter().map(|name| self.table.position(name)).collect()
    }

    pub fn step(&self, kind: &'static str, part: &str, sql: Result<String, String>) -> Step {
        Step { kind, name: format!("{}.{part}", self.table.name), part: part.to_owned(), sql }
    }
}

/// One object to create.
pub(super) struct Step {
    pub kind: &'static str,
    /// As the source names it.
    pub name: String,
    /// The column, index or constraint alone.
    pub part: String,
    /// Or why there is no statement for it.
    pub sql: Result<String, String>,
}

pub(super) async fn of(client: &Client, original: Original<'_>) -> Result<Vec<Step>, Error> {
    let (Original { table, layout, .. }, mut steps) = (original, Vec::new());
    for (at, (column, stored)) in table.columns.iter().zip(&layout.columns).enumerate() {
        if column.auto_increment {
            let sql = sequence(client, layout, stored, original.sql.and_then(counter).unwrap_or(1))
                .await?;
            steps.push(original.step("AUTO_INCREMENT columns", &column.name, sql));
        } else if let Some(value) = default(original, column, stored.kind) {
            let (table, name) = (layout.quoted(), quoted(&stored.name));
            let set = |value| format!("ALTER TABLE {table} ALTER {name} SET DEFAULT {value}");
            steps.push(original.step("defaults", &column.name, value.map(set)));
        }
        if column.on_update_now {
            let now = clock::now(&column.kind, stored.kind, original.zone);
            let sql = now.map(|now| on_update(layout, at, &now));
            steps.push(original.step("ON UPDATE CURRENT_TIMESTAMP", &column.name, sql));
        }
    }
    steps.extend(indexes(client, original).await?);
    Ok(steps)
}

/// The unique constraints, and the names of the other indexes.
async fn indexes(client: &Client, original: Original<'_>) -> Result<Vec<Step>, Error> {
    let (Original { table, layout, .. }, mut steps) = (original, Vec::new());
    let mut done: Vec<Vec<usize>> =
        Vec::from_iter(layout.primary_key().map(|it| it.columns.clone()));
    let mut all: Vec<&Index> =
        table.indexes.iter().filter(|it| it.kind != IndexKind::Other).collect();
    all.sort_by_key(|index| index.kind == IndexKind::Plain);
    for index in all {
        let columns = original.positions(&index.columns).filter(|columns| !done.contains(columns));
        let Some(columns) = columns else { continue };
        let name = free_name(client, original, index).await?;
        let mut copies = layout
            .indexes
            .iter()
            .filter(|it| it.columns == columns && it.method != Method::PrimaryKey);
        if index.kind != IndexKind::Plain {
            let name = name.map(|name| format!(" CONSTRAINT {name}")).unwrap_or_default();
            let list = layout.list(columns.iter().copied());
            let add = format!("ALTER TABLE {} ADD{name} UNIQUE ({list})", layout.quoted());
            let all: Vec<String> =
                [add].into_iter().chain(copies.map(|plain| layout.drop_index(plain))).collect();
            steps.push(original.step("unique keys", &index.name, Ok(all.join("; "))));
        } else if let Some((copy, name)) = copies.next().zip(name) {
            let (schema, copy) = (quoted(&layout.schema), quoted(&copy.name));
            let rename = format!("ALTER INDEX {schema}.{copy} RENAME TO {name}");
            steps.push(original.step("names of indexes", &index.name, Ok(rename)));
        }
        done.push(columns);
    }
    Ok(steps)
}

/// The quoted name that a user has given to the index, by which later migrations drop it, unless it is taken.
async fn free_name(
    client: &Client,
    Original { table, layout, .. }: Original<'_>,
    index: &Index,
) -> Result<Option<String>, Error> {
    let is_automatic =
        index.kind == IndexKind::Primary || index.columns.first() == Some(&index.name);
    let is_of_foreign_key = index.kind == IndexKind::Unique
        && table.foreign_keys.iter().any(|key| key.name == index.name);
    if is_automatic || is_of_foreign_key {
        return Ok(None);
    }
    let name = quoted(&names::table(&index.name));
    let full = format!("{}.{name}", quoted(&layout.schema));
    let is_free: bool =
        client.query_one("SELECT to_regclass($1) IS NULL", &[&full]).await?.try_get(0)?;
    Ok(is_free.then_some(name))
}

/// As at the source, the column `at` changes only with another one, and not if the statement assigns it, even its own value.
///
/// Only a trigger `OF` the column can tell the latter. Triggers run in the order of their names, so it tells the next one.
fn on_update(layout: &Layout, at: usize, now: &str) -> String {
    let (table, stored) = (layout.quoted(), &layout.columns[at]);
    let column = quoted(&stored.name);
    let name = names::table(&format!("{}_{}_on_update", layout.name, stored.name));
    let function = format!("{}.{}", quoted(&layout.schema), quoted(&name));
    let body = literal(&format!(
        "BEGIN\n\
         IF TG_NARGS > 0 THEN PERFORM set_config('on_update.assigned', 'on', true);\n\
         ELSIF current_setting('on_update.assigned', true) = 'on' THEN PERFORM set_config('on_update.assigned', '', true);\n\
         ELSIF NEW *<> OLD THEN NEW.{column} := {now};\n\
         END IF;\nRETURN NEW;\nEND"
    ));
    let each = format!("ON {table} FOR EACH ROW EXECUTE FUNCTION {function}");
    format!(
        "CREATE FUNCTION {function}() RETURNS trigger LANGUAGE plpgsql AS {body}; \
         CREATE TRIGGER on_update_{at}_assigned BEFORE UPDATE OF {column} {each}('assigned'); \
         CREATE TRIGGER on_update_{at}_stamp BEFORE UPDATE {each}()"
    )
}

/// Lets applications name the tables without their schema, as they do at the source.
pub(super) async fn search_path(
    client: &Client,
    schemas: &BTreeSet<&str>,
) -> Result<Option<Step>, Error> {
    let name = Vec::from_iter(schemas.iter().copied()).join(", ");
    let set = match schemas.len() {
        0 => return Ok(None),
        1 => client.query_opt(SEARCH_PATH, &[&name]).await?,
        _ => None,
    };
    let sql = set.map(|row| row.try_get(0)).transpose()?;
    let sql = sql.ok_or_else(|| "set it for the application's role or connections".to_owned());
    Ok(Some(Step { kind: "default search_path", name, part: String::new(), sql }))
}

/// The table option `AUTO_INCREMENT`, which is above the values of deleted rows too.
fn counter(definition: &str) -> Option<u64> {
    let options = definition.lines().find(|line| line.starts_with(") "))?;
    let mut before_comment = options.split(' ').take_while(|option| !option.starts_with("COMMENT"));
    before_comment.find_map(|option| option.strip_prefix("AUTO_INCREMENT="))?.parse().ok()
}

async fn sequence(
    client: &Client,
    layout: &Layout,
    column: &crate::layout::Column,
    least: u64,
) -> Result<Result<String, String>, Error> {
    let (table, name) = (layout.quoted(), quoted(&column.name));
    let is_integer = matches!(column.kind, Type::Smallint | Type::Integer | Type::Bigint);
    if !is_integer && !matches!(column.kind, Type::Numeric(_) | Type::Real | Type::Double) {
        return Ok(Err(format!("it is stored as {}", column.kind)));
    }
    let next =
        format!("SELECT greatest(floor(max({name})::numeric)+1, {least})::text FROM {table}");
    let next: String = client.query_one(&next, &[]).await?.try_get(0)?;
    let alter = format!("ALTER TABLE {table} ALTER {name}");
    if is_integer {
        return Ok(Ok(format!(
            "{alter} SET NOT NULL; {alter} ADD GENERATED BY DEFAULT AS IDENTITY (START {next})"
        )));
    }
    // An identity column must be an integer, and BIGINT UNSIGNED is a numeric.
    let own = with_suffix(&format!("{}_{}", layout.name, column.name), "_seq");
    let own = format!("{}.{}", quoted(&layout.schema), quoted(&own));
    let create = format!("CREATE SEQUENCE {own} START {next} OWNED BY {table}.{name}");
    Ok(Ok(format!("{create}; {alter} SET DEFAULT nextval({})", literal(&own))))
}

/// A column's default as PostgreSQL's SQL, or else as the source's.
fn default(
    original: Original<'_>,
    column: &Column,
    stored: Type,
) -> Option<Result<String, String>> {
    let implicit = match &column.kind {
        Kind::Enum(labels) if !column.nullable && column.generated.is_none() => labels.first(),
        _ => None,
    };
    let implicit = implicit.cloned().map(ColumnDefault::Literal);
    let mut default = column.default.as_ref().or(implicit.as_ref())?;
    if let (Kind::Timestamp(_), ColumnDefault::Literal(text)) = (&column.kind, default)
        && !is_zero_date(text)
    {
        // The followed definition has it in the time zone of the session that set it.
        let shown = original
            .shown
            .and_then(|table| table.columns.get(table.position(&column.name)?)?.default.as_ref());
        let Some(in_utc) = shown else {
            return Some(Err(format!("'{text}' in an unknown time zone")));
        };
        default = in_utc;
    }
    Some(match default {
        ColumnDefault::Literal(text) if text.contains('?') => {
            Err(format!("{text:?}, where the source may show ? for an emoji or another character"))
        }
        ColumnDefault::Literal(text) => {
            constant(text, &column.kind, stored).ok_or_else(|| format!("{text:?}"))
        }
        ColumnDefault::Now => clock::now(&column.kind, stored, original.zone),
        ColumnDefault::Expression(sql) => {
            bits_or_bytes(sql, &column.kind, stored).ok_or_else(|| sql.clone())
        }
    })
}

fn is_zero_date(text: &str) -> bool {
    !text.contains(|digit| ('1'..='9').contains(&digit))
}

/// PostgreSQL checks the text against the type when the default is set.
fn constant(text: &str, kind: &Kind, stored: Type) -> Option<String> {
    let is_instant = matches!(kind, Kind::Date | Kind::Datetime(_) | Kind::Timestamp(_));
    let text = match (kind, stored) {
        // The column has the bytes of its own character set.
        (Kind::Text { charset, .. }, Type::Bytea)
            if !charset.starts_with("utf8") && !text.is_empty() =>
        {
            return None;
        }
        (_, Type::Bytea) => format!("\\x{}", hex::encode(text)),
        _ if is_instant && stored != Type::Text && is_zero_date(text) => "-infinity".to_owned(),
        _ => text.to_owned(),
    };
    (!text.contains('\0')).then(|| literal(&text))
}

/// `b'0101'` or `x'00ff'`.
fn bits_or_bytes(sql: &str, kind: &Kind, stored: Type) -> Option<String> {
    let digits = |prefix| sql.strip_prefix(prefix)?.strip_suffix('\'');
    let text = match (kind, stored) {
        (Kind::Bit(_), Type::Bit(_) | Type::Text) => digits("b'")?.to_owned(),
        (Kind::Bit(_), _) => u64::from_str_radix(digits("b'")?, 2).ok()?.to_string(),
        (Kind::Binary { .. }, Type::Bytea) => format!("\\x{}", digits("x'")?),
        _ => return None,
    };
    Some(literal(&text))
}
