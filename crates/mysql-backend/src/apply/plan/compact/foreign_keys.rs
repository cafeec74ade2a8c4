//! The foreign keys of this server, from InnoDB's dictionary, which opens no table and hides none.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_mysql::server::{self, Flavor, Session, text};

use crate::apply::plan::claims::{Claim, Relations, Role, claim};
use crate::apply::table_name::TableName;

/// MySQL lists so many foreign keys in about 30 ms. A longer wait would show as lag, and delay a promotion.
const FOREIGN_KEY_COLUMNS_MAX: usize = 2000;
/// Bits of InnoDB's foreign key type: ON DELETE SET NULL, ON UPDATE CASCADE and ON UPDATE SET NULL.
const UPDATES_CHILD: u32 = 2 | 4 | 8;
/// Gives a row if the server runs triggers for row events, or passes over errors. An ignored error skips the rest of its event.
const UNUSUAL_SETTINGS: &str = "SHOW GLOBAL VARIABLES WHERE Variable_name IN ('slave_exec_mode', \
    'slave_run_triggers_for_rbr') AND Value NOT IN ('STRICT', 'NO')";
/// MariaDB's list of foreign keys cuts a name at this length.
const NAME_BYTES_MAX: usize = 193;

#[derive(Debug, Clone)]
struct ForeignKey {
    name: Claim,
    /// By [`innodb_name`].
    child: String,
    parent: String,
    /// Pairs of the child's and the parent's column, in lowercase.
    columns: Vec<[String; 2]>,
    updates_child: bool,
}

#[derive(Debug, Default)]
pub struct ForeignKeys(Vec<ForeignKey>);

impl ForeignKeys {
    /// `None` if there are too many, or if the server's settings make the order of changes matter in other ways.
    pub async fn read(session: &mut Session) -> Result<Option<ForeignKeys>, server::Error> {
        if !session.rows(UNUSUAL_SETTINGS).await?.is_empty() {
            return Ok(None);
        }
        let view = match session.flavor() {
            Flavor::Mysql => "information_schema.INNODB_FOREIGN",
            Flavor::Mariadb => "information_schema.INNODB_SYS_FOREIGN",
        };
        let most = FOREIGN_KEY_COLUMNS_MAX + 1;
        let sql = format!("SELECT ID, FOR_COL_NAME, REF_COL_NAME FROM {view}_COLS LIMIT {most}");
        let rows = session.rows(sql).await?;
        if rows.len() == most {
            return Ok(None);
        }
        // Both sides of a key list their columns in the same order, whichever that is.
        let mut columns = BTreeMap::<String, Vec<[String; 2]>>::new();
        for row in &rows {
            let pair = [1, 2].map(|at| text(row, at).to_lowercase());
            columns.entry(text(row, 0)).or_default().push(pair);
        }
        columns.values_mut().for_each(|pairs| pairs.sort_by(|one, other| one[1].cmp(&other[1])));
        let sql = format!("SELECT ID, FOR_NAME, REF_NAME, TYPE & {UPDATES_CHILD} FROM {view}");
        let keys = session.rows(sql).await?.into_iter().map(|row| {
            // MariaDB appends this to the names of Windows devices.
            let [child, parent] =
                [1, 2].map(|at| text(&row, at).replace("@@@", "").to_ascii_lowercase());
            let columns = columns.get(&text(&row, 0))?.clone();
            // All children of the same columns share one claim on a parent's row.
            let name = claim((&parent, Vec::from_iter(columns.iter().map(|pair| &pair[1]))));
            Some(ForeignKey { name, child, parent, columns, updates_child: text(&row, 3) != "0" })
        });
        Ok(keys.collect::<Option<_>>().map(ForeignKeys))
    }

    /// The table's name for the other methods. `None` if it may be part of a foreign key under a name that we cannot tell.
    pub fn name(&self, flavor: Flavor, table: &TableName) -> Option<String> {
        let is_plain =
            |name: &str| name.is_ascii() && !name.contains('@') && name.len() < NAME_BYTES_MAX / 2;
        innodb_name(flavor, table).or_else(|| self.tables().all(is_plain).then(|| table.display()))
    }

    fn tables(&self) -> impl Iterator<Item = &str> {
        self.0.iter().flat_map(|key| [&*key.child, &*key.parent])
    }

    /// Whether a cascade can update the table's rows.
    pub fn updates(&self, table: &str) -> bool {
        self.0.iter().any(|key| key.updates_child && key.child == table)
    }

    /// The table's sides of foreign keys, each with its name and its columns.
    pub fn sides(&self, table: &str) -> Vec<(Claim, Role, Vec<&str>)> {
        let mut sides = Vec::new();
        for key in &self.0 {
            let ends = [(&key.child, Role::Referencing), (&key.parent, Role::Referenced)];
            for (at, (_, role)) in ends.into_iter().enumerate().filter(|(_, end)| end.0 == table) {
                let side = (key.name, role, key.columns.iter().map(|pair| &*pair[at]).collect());
                if !sides.contains(&side) {
                    sides.push(side);
                }
            }
        }
        sides
    }

    /// A table without a [name](ForeignKeys::name) may be related to any other.
    pub(crate) fn relations(&self, flavor: Flavor, table: &TableName) -> Relations {
        let Some(table) = &self.name(flavor, table) else {
            let all: BTreeSet<Claim> = self.tables().map(claim).collect();
            return Relations {
                table: claim(table.display()),
                parents: Vec::from_iter(all),
                descendants: Vec::new(),
            };
        };
        let table = table.as_str();
        let (mut descendants, mut open) = (BTreeSet::new(), vec![table]);
        while let Some(parent) = open.pop() {
            let children = self.0.iter().filter(|key| key.parent == parent).map(|key| &*key.child);
            open.extend(children.filter(|child| descendants.insert(*child)));
        }
        let parents = self.0.iter().filter(|key| key.child == table);
        Relations {
            table: claim(table),
            parents: parents.map(|key| claim(&*key.parent)).collect(),
            descendants: descendants.into_iter().map(claim).collect(),
        }
    }
}

/// In lowercase. `None` beyond ASCII, where MariaDB's encoding of file names has no simple rule.
fn innodb_name(flavor: Flavor, name: &TableName) -> Option<String> {
    let encode = |&byte: &u8| {
        let plain = flavor == Flavor::Mysql || byte.is_ascii_alphanumeric() || byte == b'_';
        byte.is_ascii().then(|| match plain {
            true => char::from(byte.to_ascii_lowercase()).to_string(),
            false => format!("@{byte:04x}"),
        })
    };
    let [database, table] =
        [&name.database, &name.table].map(|it| it.iter().map(encode).collect::<Option<String>>());
    Some(format!("{}/{}", database?, table?))
        .filter(|name| name.len() + "@@@".len() < NAME_BYTES_MAX)
}
