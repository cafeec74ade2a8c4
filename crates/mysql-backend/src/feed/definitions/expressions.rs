//! Has MariaDB compute a row's generated columns from its other values. Pure.
//!
//! An anonymous block has a variable for each column, and assigns the expressions of `SHOW CREATE TABLE`. It reads no
//! row of the table, so the row may have changed since.

use plimsoll_mysql::changes::selected::{Declared, Forms, Selected};
use plimsoll_mysql::changes::{Row, Value};
use plimsoll_mysql::lexer::Lexer;
use plimsoll_mysql::server::quote_bytes;
use plimsoll_mysql::sql::{Cursor, quoted};

use super::{Answer, Question, Scope};
use crate::feed::sql::{Special, literal};
use crate::schema::{Column, Context, Generated, Kind, Table, TableName, depends_on_zone};

/// A question must fit into one message between agents.
const BLOCK_MAX: usize = 768 << 10;
/// What `SHOW CREATE TABLE` has in the place of a character that it cannot print.
const SUBSTITUTES: [char; 2] = ['?', char::REPLACEMENT_CHARACTER];
/// These have several codes for some characters, so text does not give the stored bytes back.
const AMBIGUOUS: [&str; 6] = ["armscii8", "big5", "cp932", "eucjpms", "sjis", "ujis"];
/// A recursive query keeps so many members of a SET.
const MEMBERS_MAX: usize = 8;
/// Type code.
const SET: u8 = 248;
const STEP: &str = "`plimsoll step`";

/// Of one table.
pub(super) struct Expressions {
    table: Table,
    /// Its CREATE TABLE, [`without_options`].
    definition: String,
    /// The table's. The server reads the literals of an expression in it.
    collation: String,
    /// Each declared column, and its expression if the definition shows that exactly.
    columns: Vec<(Declared, Option<String>)>,
}

/// The question for one image.
pub(super) struct Evaluation {
    pub question: Question,
    /// Reads the variables.
    selected: Selected,
    /// Their columns' positions in the image's table.
    places: Vec<usize>,
    /// As [`Expressions::definition`].
    definition: String,
}

/// Any insert may change the option AUTO_INCREMENT.
fn without_options(definition: &str) -> &str {
    definition.split_once("\n) ENGINE").map_or(definition, |(columns, _)| columns)
}

fn variable(at: usize) -> String {
    format!("plimsoll {at}")
}

/// Reads the column's item of CREATE TABLE.
fn item(
    sql: &mut Cursor<'_>,
    column: &Column,
    table: &Table,
) -> Option<(Declared, Option<String>)> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let name = sql.name().filter(|name| *name == column.name)?;
    let start = sql.offset();
    let data_type = sql.name()?;
    if sql.at(b'(') {
        sql.skip();
    }
    sql.eat("UNSIGNED");
    let column_type = text(sql.since(start));
    let is_text = matches!(column.kind, Kind::Text { .. } | Kind::Enum(_) | Kind::Set(_));
    let (mut charset, mut expression) = (is_text.then(|| table.charset.clone()), None);
    while !sql.at_item_end() {
        if sql.eat("CHARACTER SET") {
            charset = sql.name();
        } else if sql.eat("GENERATED ALWAYS AS") && sql.at(b'(') {
            let start = sql.offset();
            sql.skip();
            expression = Some(text(sql.since(start))).filter(|it| !it.contains(SUBSTITUTES));
        } else {
            sql.skip();
        }
    }
    sql.eat_symbol(b',');
    Some((Declared { name, data_type, column_type, charset }, expression))
}

/// The column's position in the image's table.
fn place(image: &Row, column: &str) -> Option<usize> {
    image.table.columns.iter().position(|logged| logged.name == column)
}

fn value(image: &Row, place: usize) -> Option<&Value> {
    image.values.iter().find(|(at, _)| *at == place).map(|(_, value)| value)
}

/// The generated columns of `table` that the image lacks, although `binlog_row_image` asks for them. They are positions
/// in the image's table.
pub fn missing_generated(table: &Table, image: &Row, is_after: bool) -> Vec<usize> {
    let has = |name: &str| place(image, name).is_some_and(|at| value(image, at).is_some());
    let mut missing = Vec::new();
    let absent = table.columns.iter().filter(|it| it.generated.is_some() && !has(&it.name));
    for column in absent {
        let is_full = table.columns.iter().all(|it| it.generated.is_some() || has(&it.name));
        let mut inputs = column.inputs.iter().filter_map(|name| table.position(name));
        let is_written = |at: usize| {
            let name = &table.columns[at].name;
            has(name) || place(image, name).is_some_and(|at| missing.contains(&at))
        };
        if is_full || is_after && inputs.any(is_written) {
            missing.extend(place(image, &column.name));
        }
    }
    missing
}

impl Expressions {
    /// From the answer to [`Question::Definition`].
    pub fn read(answer: &Answer, name: &TableName) -> Option<Expressions> {
        let table = answer.table(&Context { mariadb: true, ..Context::default() }, name)?;
        let shown = answer.rows.first()?.get(1)?;
        let mut sql = Cursor::new(Lexer::logged(shown.as_bytes()));
        sql.expect("CREATE TABLE")?;
        sql.qualified_name()?;
        let mut options = sql.clone();
        options.skip();
        let is_named = options.skip_past("COLLATE") && options.eat_symbol(b'=');
        let collation = if is_named { options.name()? } else { "binary".to_owned() };
        sql.expect_symbol(b'(')?;
        let declared = table.columns.iter().take_while(|column| !column.is_implicit);
        let columns = declared.map(|it| item(&mut sql, it, &table)).collect::<Option<_>>()?;
        Some(Expressions {
            table,
            definition: without_options(shown).to_owned(),
            collation,
            columns,
        })
    }

    /// For those of the `missing` columns that can be computed. `None` if there is none.
    pub fn evaluation(&self, image: &Row, missing: &[usize]) -> Option<Evaluation> {
        let (mut used, mut declarations, mut steps) = (Vec::<usize>::new(), Vec::new(), Vec::new());
        for (at, column) in self.table.columns.iter().enumerate() {
            if place(image, &column.name).is_none_or(|logged| !missing.contains(&logged)) {
                continue;
            }
            let inputs = column.inputs.iter().filter_map(|name| self.table.position(name));
            let inputs: Vec<usize> = inputs.filter(|input| *input != at).collect();
            let new: Vec<usize> = inputs.iter().copied().filter(|it| !used.contains(it)).collect();
            let given: Option<Vec<String>> = new.iter().map(|it| self.input(*it, image)).collect();
            let Some((given, step)) = given.zip(self.step(at, &inputs)) else { continue };
            used.extend(new.into_iter().chain([at]));
            declarations.extend(given.into_iter().chain([self.declaration(at)]));
            steps.push(step);
        }
        steps.first()?;
        let (mut declared, mut places) = (Vec::new(), Vec::new());
        for at in used {
            let (column, _) = self.columns.get(at)?;
            places.push(place(image, &column.name)?);
            declared.push(Declared { name: variable(at), ..column.clone() });
        }
        let forms = Forms { mariadb: true, convert_charsets: true, verbatim: false };
        let selected = Selected::new(Default::default(), &declared, Vec::new(), forms).ok()?;
        let selected = selected.like(places.iter().map(|at| &image.table.columns[*at]));
        // HEX gives NULL for too long a result.
        let cell =
            |it: &String| format!("IF({it} IS NULL,'-',IFNULL(HEX(CAST({it} AS BINARY)),'!'))");
        let cells: Vec<String> = selected.expressions().iter().map(cell).collect();
        let block = format!(
            "SET STATEMENT sql_mode='' FOR BEGIN NOT ATOMIC {};{};SELECT {};END",
            declarations.join(";"),
            steps.join(";"),
            cells.join(",")
        );
        (block.len() <= BLOCK_MAX).then_some(())?;
        let (scope, collation) = (Scope::of(&self.table.name), self.collation.clone());
        let question = Question::Evaluate { scope, collation, block };
        Some(Evaluation { question, selected, places, definition: self.definition.clone() })
    }

    fn quoted_table(&self) -> String {
        format!("{}.{}", quoted(&self.table.name.database), quoted(&self.table.name.name))
    }

    fn declaration(&self, at: usize) -> String {
        let (name, column) = (quoted(&variable(at)), quoted(&self.table.columns[at].name));
        format!("DECLARE {name} TYPE OF {}.{column}", self.quoted_table())
    }

    /// The declaration of a column, with its value in the image.
    fn input(&self, at: usize, image: &Row) -> Option<String> {
        let (declared, _) = self.columns.get(at)?;
        let logged = place(image, &declared.name)?;
        let special = match self.table.columns[at].kind {
            Kind::Uuid => Some(Special::Uuid),
            Kind::Inet4 | Kind::Inet6 => Some(Special::Address),
            _ => None,
        };
        let given = match (value(image, logged)?, declared.charset.as_deref()) {
            (Value::Text(text), Some(charset)) => {
                (text.is_ascii() || !AMBIGUOUS.contains(&charset)).then_some(())?;
                format!("_utf8mb4 {}", quote_bytes(text.as_bytes()))
            }
            // After DDL that is not logged, these may be the labels of a SET, which `literal` takes for a number.
            (Value::Text(_), None) if image.table.columns[logged].kind.code == SET => return None,
            (other, _) => literal(&image.table.columns[logged], special, other)?,
        };
        Some(format!("{} DEFAULT {given}", self.declaration(at)))
    }

    /// The statement that computes a column.
    ///
    /// Many functions treat a variable differently from a column. The columns of a recursive query have the types of its
    /// first part, and the values of its second. They go back into the variables, to show that they are unchanged.
    fn step(&self, at: usize, inputs: &[usize]) -> Option<String> {
        let (column, expression) = (&self.table.columns[at], self.columns.get(at)?.1.as_ref()?);
        let zone = match (depends_on_zone(&self.table, column), column.generated?) {
            (false, _) => "",
            (true, Generated::Virtual) => "SET STATEMENT time_zone=@@GLOBAL.time_zone FOR ",
            // It has the writer's zone, which is not logged.
            (true, Generated::Stored) => return None,
        };
        let (mut names, mut variables) = (String::new(), String::new());
        for &input in inputs {
            let Column { name, kind, details, .. } = &self.table.columns[input];
            // The query drops the zeros of ZEROFILL.
            if details.zerofill || matches!(kind, Kind::Set(all) if all.len() > MEMBERS_MAX) {
                return None;
            }
            names += &format!(",{}", quoted(name));
            variables += &format!(",{}", quoted(&variable(input)));
        }
        let (own, table) = (quoted(&variable(at)), self.quoted_table());
        Some(format!(
            "{zone}SELECT {expression}{names} INTO {own}{variables} FROM (WITH RECURSIVE `plimsoll row`({STEP}{names}) \
             AS (SELECT 0{names} FROM (SELECT 1 {STEP}) `plimsoll one` LEFT JOIN {table} ON FALSE UNION ALL \
             SELECT 1{variables} FROM `plimsoll row` WHERE {STEP}=0) SELECT * FROM `plimsoll row`) found WHERE {STEP}=1"
        ))
    }
}

impl Evaluation {
    /// Adds the computed values to the image, unless the table has been altered, or an input has not kept its value.
    pub fn complete(&self, answer: &Answer, image: &mut Row) -> Option<()> {
        let [cells, shown] = &answer.rows[..] else { return None };
        (without_options(shown.get(1)?) == self.definition).then_some(())?;
        let cell =
            |text: &String| if text == "-" { Some(None) } else { hex::decode(text).ok().map(Some) };
        let cells: Vec<_> = cells.iter().map(cell).collect::<Option<_>>()?;
        let mut computed = Vec::new();
        for ((_, found), &logged) in
            self.selected.row(cells).ok()?.values.into_iter().zip(&self.places)
        {
            match value(image, logged) {
                Some(given) => (*given == found).then_some(())?,
                None => computed.push((logged, found)),
            }
        }
        image.values.extend(computed);
        image.values.sort_by_key(|(at, _)| *at);
        Some(())
    }
}
