//! Checks a mirror's `--exclude-columns` and `--hash-columns` against the source, and against its last run.

use plimsoll_node::config::PostgresConfig;

use super::types;
use crate::cli::filters::Filters;
use crate::explain::{Code, Coded};
use crate::feed::Masks;
use crate::setup::external::Source;
use crate::setup::postgres_replica::database::ExistingCopy;
use crate::terminal::escape::clean;

/// A forgotten or misspelled option would put the values into PostgreSQL.
pub(super) async fn check(
    filters: &Filters,
    masks: &Masks,
    (source, config): (&Source, &PostgresConfig),
    copy: &ExistingCopy,
) -> anyhow::Result<()> {
    let last = copy.settings.as_ref().map_or("", |settings| &settings.masks);
    let is_same = last == masks.text();
    if !is_same && !filters.change_filters && (copy.has_tables || !last.is_empty()) {
        let last = if last.is_empty() { "no column filters" } else { last };
        let text = format!(
            "the copy was made with {last}. To change that, pass --change-filters, which copies the tables of those \
             columns again"
        );
        return Err(Coded::new(Code::CONSUMER_OPTIONS, clean(&text)).into());
    }
    // A column that is dropped later does not stop the mirror.
    if masks.is_empty() || filters.allow_missing || is_same && copy.has_tables {
        return Ok(());
    }
    let mut session = source.session().await?;
    let all = PostgresConfig { include: Vec::new(), exclude: Vec::new(), ..config.clone() };
    let (tables, _) = types::columns(&mut session, &all).await?;
    session.close().await;
    let columns = tables.iter().flat_map(|(table, own)| own.iter().map(move |it| (table, &*it.0)));
    let Some(entry) = masks.unmatched(&Vec::from_iter(columns)) else { return Ok(()) };
    let text =
        format!("the column filter {entry} matches no column. Correct it, or pass --allow-missing");
    Err(Coded::new(Code::FEED_FILTER, clean(&text)).into())
}
