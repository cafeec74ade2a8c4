//! Replays the feed, and compares its copy with what SELECT gave at the same point.

use std::collections::{BTreeMap, BTreeSet};

use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use serde_json::Value;

use super::{DATABASE, Job, Server};
use crate::servers::changes::cascade_line::table_name;
use crate::servers::changes::feed::parse;
use crate::servers::changes::model::Model;
use crate::servers::changes::selected::{self, Selected};
use crate::support::operator::SOON;
use crate::support::{Context, Result, ensure, wait};

/// Its one row has the number of the latest step, so the feed shows where each step was taken.
const STEPS: &str = "steps";

/// What the reader does with the result of a SELECT.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Compare,
    Refresh,
}

pub struct Reader {
    conn: Conn,
    steps: Vec<(Step, BTreeMap<String, Selected>)>,
    /// Its values have the form of [`Selected::rows`].
    model: Model,
    /// The step whose columns the next lines have.
    current: usize,
    /// A step in the transaction or snapshot that is being read.
    reached: Option<usize>,
    /// The number of steps that it has taken.
    taken: usize,
    lines_read: usize,
    /// The `lsn` and `index` of the last line. A restarted feed may repeat lines.
    last: Option<(u64, u64)>,
    /// Each table and generated column that the feed has said it lacks.
    warned: BTreeSet<(String, String)>,
    /// Those that a line has lacked since the last refresh. They are not compared.
    unknown: BTreeSet<(String, String)>,
    /// The number of `cascade` lines.
    pub cascades: usize,
    /// The number of rows that `tail` has found in their place.
    pub cascaded: usize,
}

impl Reader {
    pub async fn new(server: &Server) -> Result<Reader> {
        let steps = format!("{DATABASE}.{STEPS}");
        server
            .run(&format!("CREATE TABLE {steps} (id INT); INSERT INTO {steps} VALUES (-1)"))
            .await?;
        Ok(Reader {
            conn: server.root().await?,
            steps: Vec::new(),
            model: Model::default(),
            current: 0,
            reached: None,
            taken: 0,
            lines_read: 0,
            last: None,
            warned: BTreeSet::new(),
            unknown: BTreeSet::new(),
            cascades: 0,
            cascaded: 0,
        })
    }

    /// Reads all tables now, for the time when the feed gets here.
    pub async fn note(&mut self, step: Step) -> Result<()> {
        let (steps, number) = (format!("{DATABASE}.{STEPS}"), self.steps.len());
        let mut tables = Box::pin(selected::tables(&mut self.conn, DATABASE, true)).await?;
        tables.remove(&steps);
        self.steps.push((step, tables));
        println!("step {number}: {step:?}");
        Ok(self.conn.query_drop(format!("UPDATE {steps} SET id = {number}")).await?)
    }

    /// Replays the lines up to the latest step. Nothing may have been written since that.
    pub async fn catch_up(&mut self, tail: &mut Job) -> Result<()> {
        wait::until("the feed reaches the latest step", SOON, async || {
            let replayed = self.replay(tail).and_then(|()| tail.running().map(drop));
            ensure!(replayed.is_err() || self.taken == self.steps.len(), "{}", tail.said());
            Ok(replayed)
        })
        .await?
    }

    fn replay(&mut self, tail: &Job) -> Result<()> {
        for line in tail.lines()?.iter().skip(self.lines_read) {
            self.lines_read += 1;
            let taken = parse(line).and_then(|line| self.take(line));
            taken.with_context(|| format!("after step {}: {line:.600}", self.current))?;
        }
        Ok(())
    }

    fn take(&mut self, mut line: Value) -> Result<()> {
        // A feed that was stopped right after its snapshot may take another.
        if line["op"] == "snapshot_start" {
            (self.model, self.last, self.current) = (Model::default(), None, self.steps.len() - 1);
        }
        self.note_warnings(&line);
        let place = line["lsn"].as_u64().zip(line["index"].as_u64()).context("no place")?;
        if Some(place) <= self.last {
            return Ok(());
        }
        self.last = Some(place);
        self.cascades += usize::from(line["op"] == "cascade");
        self.cascaded += usize::from(line["cascade"] == true);
        let is_last = line["last"] == true;
        if line["table"]["name"] == STEPS {
            self.reached = Some(line["after"]["id"].as_u64().context("no step")?.try_into()?);
        } else {
            let table = self.steps[self.current].1.get(&table_name(&line["table"]));
            for image in ["before", "after"] {
                if let Some(row) = line[image].as_object() {
                    line[image] = table.context("no such table")?.texts(row)?.into();
                }
            }
            self.leave_out_unknown(&mut line);
            self.model.take(line)?;
        }
        self.reached.take_if(|_| is_last).map_or(Ok(()), |number| self.take_step(number))
    }

    fn note_warnings(&mut self, line: &Value) {
        for warning in line["warnings"].as_array().into_iter().flatten() {
            let message = warning["message"].as_str().unwrap_or_default();
            let Some((_, rest)) = message.split_once("lack the generated columns ") else {
                continue;
            };
            let columns = rest.split(", ").take_while(|word| !word.starts_with("which "));
            let table = table_name(&warning["tables"][0]);
            self.warned.extend(columns.map(|column| (table.clone(), column.to_owned())));
        }
    }

    /// Only a column that the feed has warned about may be missing.
    fn leave_out_unknown(&mut self, line: &mut Value) {
        let table = table_name(&line["table"]);
        for one in self.warned.iter().filter(|(name, _)| *name == table) {
            let lacks =
                |image: &str| line[image].as_object().is_some_and(|it| !it.contains_key(&one.1));
            if (lacks("before") || lacks("after")) && self.unknown.insert(one.clone()) {
                let mut rows = self.model.rows(&table).to_vec();
                rows.iter_mut().for_each(|row| drop(row.remove(&one.1)));
                self.model.set_rows(&table, rows);
            }
            for image in ["before", "after"].into_iter().filter(|_| self.unknown.contains(one)) {
                drop(line[image].as_object_mut().map(|row| row.remove(&one.1)));
            }
        }
    }

    fn take_step(&mut self, number: usize) -> Result<()> {
        let (step, tables) = self.steps.get_mut(number).context("no such step")?;
        if *step == Step::Refresh {
            self.unknown.clear();
        }
        for (name, table) in tables.iter_mut() {
            match step {
                Step::Compare => {
                    for (_, column) in self.unknown.iter().filter(|it| it.0 == *name) {
                        table.rows.iter_mut().for_each(|row| drop(row.remove(column)));
                    }
                    let compared = table.equals(self.model.rows(name));
                    compared
                        .with_context(|| format!("{name} differs from SELECT at step {number}"))?;
                }
                Step::Refresh => self.model.set_rows(name, table.rows.clone()),
            }
        }
        (self.current, self.taken) = (number, number + 1);
        Ok(())
    }
}
