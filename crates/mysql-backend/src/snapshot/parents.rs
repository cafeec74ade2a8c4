//! The other databases from which foreign keys cascade into the only one that is wanted.

use plimsoll_mysql::lexer::Lexer;
use plimsoll_mysql::server::Session;
use plimsoll_mysql::sql::Cursor;

use super::catalog::Catalog;
use super::privileges::may_select;
use super::{Error, quoted};

/// The binlog may lack a cascade's rows. Without the parent's definition, a reader would miss them silently.
///
/// # Errors
/// [`Error::Refused`] if the account may not read such a database; the server's.
pub async fn check_parents(session: &mut Session, catalog: &Catalog) -> Result<(), Error> {
    let mut needed = Vec::from_iter(session.wanted_database().map(str::to_owned));
    let mut open = needed.clone();
    while let Some(database) = open.pop() {
        for table in &catalog.tables {
            if table.database != database {
                continue;
            }
            for parent in cascading_from(&table.definition.0) {
                if needed.contains(&parent) {
                    continue;
                }
                if !may_select(session, &parent).await? {
                    return Err(Error::Refused(format!(
                        "a foreign key cascades to table {} from another database, so the account also needs \
                         SELECT on {}.*",
                        table.quoted(),
                        quoted(&parent)
                    )));
                }
                needed.push(parent.clone());
                open.push(parent);
            }
        }
    }
    Ok(())
}

/// `definition` is from SHOW CREATE TABLE, which names a parent's database only if that is another one.
fn cascading_from(definition: &[u8]) -> Vec<String> {
    let (mut sql, mut databases) = (Cursor::new(Lexer::logged(definition)), Vec::new());
    while sql.skip_past("REFERENCES") {
        let mut database = sql.qualified_name().and_then(|(database, _)| database);
        while !sql.at_item_end() {
            databases.extend(database.take_if(|_| sql.is_any(&["CASCADE", "SET NULL"])));
            sql.skip();
        }
    }
    databases
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_keys_that_change_rows_count() {
        let definition = b"CREATE TABLE `t` (`a` int COMMENT 'REFERENCES x.y (a) ON DELETE CASCADE',
            CONSTRAINT `k1` FOREIGN KEY (`a`) REFERENCES `p` (`a`) ON DELETE CASCADE,
            CONSTRAINT `k2` FOREIGN KEY (`a`) REFERENCES `one`.`p` (`a`, `cascade`) ON DELETE RESTRICT,
            CONSTRAINT `k3` FOREIGN KEY (`a`) REFERENCES `two`.`p` (`a`, `b`) ON DELETE SET NULL ON UPDATE CASCADE)";
        assert_eq!(cascading_from(definition), ["two"]);
    }
}
