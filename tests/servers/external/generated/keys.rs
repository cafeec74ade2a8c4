//! Five levels of tables whose foreign keys have random actions.
//!
//! No column is in two keys of its table, so the result does not depend on the order of the cascades.

use super::client::Client;
use crate::support::random::Choices;
use crate::support::{Result, ensure};

// In these templates, `$0` to `$4` are the tables and `$root` is a column, all of which DDL renames. Each `$n` is a small
// number and each `$code` a short text.
const TABLES: [&str; 5] = [
    "$0 (id INT PRIMARY KEY, code VARCHAR(8) CHARACTER SET utf8mb4 COLLATE utf8mb4_unicode_ci UNIQUE, n INT)",
    "$1 (id INT PRIMARY KEY, $root INT, n INT, UNIQUE ($root, id))",
    "$2 (id INT PRIMARY KEY, top INT, middle INT, n INT)",
    "$3 (id INT PRIMARY KEY, parent INT, code VARCHAR(8) CHARACTER SET utf8mb4 COLLATE utf8mb4_unicode_ci, n INT)",
    "$4 (id INT PRIMARY KEY, parent INT, up INT, n INT)",
];
const KEYS: [(&str, &str); 6] = [
    ("$1", "($root) REFERENCES $0 (id)"),
    ("$2", "(top, middle) REFERENCES $1 ($root, id)"),
    ("$3", "(parent) REFERENCES $2 (id)"),
    ("$3", "(code) REFERENCES $0 (code)"),
    ("$4", "(parent) REFERENCES $3 (id)"),
    ("$4", "(up) REFERENCES $4 (id)"),
];
const ACTIONS: [&str; 8] =
    ["CASCADE", "CASCADE", "CASCADE", "CASCADE", "CASCADE", "SET NULL", "SET NULL", "RESTRICT"];
const CODES: [&str; 8] = ["NULL", "'a'", "'A'", "'b'", "'c'", "'d'", "'é'", "'f'"];
const FILL: [&str; 6] = [
    "INSERT IGNORE INTO $0 (id, code) VALUES ($n, $code), ($n, $code), ($n, $code), ($n, $code), ($n, NULL)",
    "INSERT IGNORE INTO $1 (id, $root) SELECT (id + $n) % 12, id FROM $0",
    "INSERT IGNORE INTO $2 (id, top, middle) SELECT (id + $n) % 12, $root, id FROM $1",
    "INSERT IGNORE INTO $3 (id, parent, code) SELECT (a.id + b.id) % 12, a.id, UPPER(b.code) FROM $2 a, $0 b \
     WHERE (a.id + b.id + $n) % 4 = 0",
    "INSERT IGNORE INTO $4 (id, parent) SELECT (id + $n) % 12, id FROM $3",
    "UPDATE IGNORE $4 SET up = id - 1 WHERE id % 4 > 0",
];
const CHANGES: [&str; 14] = [
    "DELETE FROM $0 WHERE id % 4 = $n % 4",
    "DELETE FROM $1 WHERE id % 8 = $n",
    "DELETE FROM $2 WHERE id % 8 = $n",
    "DELETE FROM $3 WHERE id % 8 = $n",
    "DELETE FROM $4 WHERE id % 4 = $n % 4",
    "UPDATE $0 SET id = id + 8 WHERE id % 4 = $n % 4 ORDER BY id DESC",
    "UPDATE $0 SET code = $code WHERE id = $n",
    "UPDATE $0 SET n = $n",
    "UPDATE $1 SET id = id + 12 WHERE id % 4 = $n % 4 ORDER BY id DESC",
    "UPDATE $1 SET $root = NULL WHERE id = $n",
    "UPDATE $2 SET id = id + 12 WHERE id = $n",
    "UPDATE $3 SET id = id + 12 WHERE id = $n",
    "REPLACE INTO $0 (id, code) VALUES ($n, $code)",
    "INSERT INTO $0 (id) VALUES ($n) ON DUPLICATE KEY UPDATE id = id + 16",
];

pub struct Keys {
    choices: Choices,
    tables: [String; 5],
    root: String,
    /// For new names.
    counter: usize,
    is_5_7: bool,
    /// The cascade index can follow all: text is ASCII, and no key begins to update a table later.
    is_indexable: bool,
}

impl Keys {
    pub async fn create(client: &mut Client, choices: Choices, is_indexable: bool) -> Result<Keys> {
        let tables = std::array::from_fn(|level| format!("k{level}"));
        let mut keys = Keys {
            choices,
            tables,
            root: "root".to_owned(),
            counter: 0,
            is_indexable,
            is_5_7: client.version < (8, 0),
        };
        for table in TABLES {
            ensure!(client.ddl(&keys.fill(&format!("CREATE TABLE {table}"))).await?);
        }
        for key in 0..KEYS.len() {
            ensure!(client.ddl(&keys.add(key)).await?);
        }
        Ok(keys)
    }

    fn fill(&mut self, template: &str) -> String {
        let mut text = template.replace("$root", &self.root);
        for (level, name) in self.tables.iter().enumerate() {
            text = text.replace(&format!("${level}"), name);
        }
        while text.contains('$') {
            text = text.replacen("$n", &self.choices.pick(0..8).to_string(), 1);
            let code = self.choices.one_of(&CODES);
            let code = if self.is_indexable && !code.is_ascii() { "'B '" } else { code };
            text = text.replacen("$code", code, 1);
        }
        text
    }

    fn add(&mut self, key: usize) -> String {
        let (table, columns) = KEYS[key];
        let (delete, update) = (self.choices.one_of(&ACTIONS), self.choices.one_of(&ACTIONS));
        let is_first = self.is_indexable && self.counter == 0;
        let update = if is_first && update == "RESTRICT" { "CASCADE" } else { update };
        // MySQL 5.7.20 breaks its own keys: a cascade can skip a row in which it has just set another key to NULL.
        let has_two_ways = columns.contains(table) || table == "$3";
        let delete =
            if self.is_5_7 && has_two_ways && delete == "SET NULL" { "CASCADE" } else { delete };
        self.fill(&format!(
            "ALTER TABLE {table} ADD CONSTRAINT key{key} FOREIGN KEY {columns} ON DELETE {delete} ON UPDATE {update}"
        ))
    }

    pub async fn write(&mut self, client: &mut Client) -> Result<()> {
        for _ in 0..3 {
            client.write("BEGIN").await?;
            for template in FILL {
                client.write(&self.fill(template)).await?;
            }
            for _ in 0..5 {
                // Without the checks nothing cascades, and the children stay.
                let checks = u8::from(self.choices.pick(0..12) > 0);
                client.write(&format!("SET foreign_key_checks = {checks}")).await?;
                let template = self.choices.one_of(&CHANGES);
                client.write(&self.fill(template)).await?;
            }
            client.write("SET foreign_key_checks = 1").await?;
            client.write("COMMIT").await?;
        }
        Ok(())
    }

    /// Gives a key other actions, and renames a table or a column of two keys, or moves a table's columns.
    pub async fn alter(&mut self, client: &mut Client) -> Result<()> {
        let key = self.choices.index(KEYS.len());
        client
            .ddl(&self.fill(&format!("ALTER TABLE {} DROP FOREIGN KEY key{key}", KEYS[key].0)))
            .await?;
        // Rows may have lost their parents.
        client.write("SET foreign_key_checks = 0").await?;
        client.ddl(&self.add(key)).await?;
        client.write("SET foreign_key_checks = 1").await?;

        self.counter += 1;
        let (level, new) = (self.choices.index(TABLES.len()), format!("k_{}", self.counter));
        let table = self.tables[level].clone();
        match self.choices.pick(0..3) {
            0 => {
                if client.ddl(&format!("RENAME TABLE {table} TO {new}")).await? {
                    self.tables[level] = new;
                }
            }
            1 => {
                let rename = self.fill(&format!("ALTER TABLE $1 CHANGE $root {new} INT"));
                if client.ddl(&rename).await? {
                    self.root = new;
                }
            }
            _ => {
                client.ddl(&format!("ALTER TABLE {table} ADD {new} INT DEFAULT 7 FIRST")).await?;
            }
        }
        Ok(())
    }
}
