//! Copies of tables that the filters no longer select. One is dropped only on a request that names it.

use super::Catalog;
use crate::Error;
use crate::connect::Session;
use crate::layout::Selection;

/// More would bury the rest of the message.
const NAMED_MAX: usize = 20;

/// Refuses filters that leave out a copied table without naming it. Such a copy can neither stay, because it would look
/// current, nor be dropped.
pub async fn refuse(
    session: &Session,
    catalog: &Catalog,
    selection: &Selection,
) -> Result<(), Error> {
    let mut names = Vec::new();
    for (name, layout) in &catalog.layouts {
        if !selection.wants(name) && !selection.excludes_by_name(name) {
            let exists = "SELECT to_regclass($1) IS NOT NULL";
            if session.query_one(exists, &[&layout.quoted()]).await?.try_get(0)? {
                names.push(format!("{}.{}", name.database, name.name));
            }
        }
    }
    let more = match names.len().saturating_sub(NAMED_MAX) {
        _ if names.is_empty() => return Ok(()),
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    names.truncate(NAMED_MAX);
    Err(Error::Refused(format!(
        "PostgreSQL has copies of tables that the filters no longer select: {}{more}. Nothing was dropped. Select them \
         again, or have each dropped by giving its full name to --exclude (agent.postgres.exclude), or drop them yourself",
        names.join(",")
    )))
}
