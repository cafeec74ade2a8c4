//! Edits the output of SHOW CREATE TABLE, so that the table loads fast and then shows the same definition. Pure.

use crate::snapshot::outline::{find, outline};

/// `head(item, item, …)tail`.
#[derive(Debug)]
pub(super) struct Definition<'a> {
    head: &'a [u8],
    items: Vec<Item>,
    tail: &'a [u8],
}

/// A column, index or constraint.
#[derive(Debug)]
struct Item {
    sql: Vec<u8>,
    /// The same, with `_` for all that is quoted or in parentheses.
    outline: Vec<u8>,
}

impl Item {
    fn has(&self, words: &str) -> bool {
        find(&self.outline, words.as_bytes()).is_some()
    }

    fn is(&self, start: &str) -> bool {
        self.outline.starts_with(start.as_bytes())
    }

    /// A column's name, with its quotes.
    fn name(&self) -> &[u8] {
        &self.sql[..find(&self.outline, b" ").unwrap_or(0)]
    }
}

impl<'a> Definition<'a> {
    /// `None` if it has no list of columns, as a sequence's.
    pub fn parse(sql: &'a [u8]) -> Option<Definition<'a>> {
        let outline = outline(sql);
        let open = find(&outline, b" (\n")? + 2;
        let close = open + find(&outline[open..], b"\n)")?;
        let (mut items, mut start) = (Vec::new(), open);
        for piece in outline[open..close].split(|byte| *byte == b',') {
            let from = start + piece.len() - piece.trim_ascii_start().len();
            let end = start + piece.len();
            items.push(Item { sql: sql[from..end].to_vec(), outline: outline[from..end].to_vec() });
            start = end + 1;
        }
        Some(Definition { head: &sql[..open], items, tail: &sql[close..] })
    }

    pub fn sql(&self) -> Vec<u8> {
        let items: Vec<&[u8]> = self.items.iter().map(|item| item.sql.as_slice()).collect();
        [self.head, b"\n  ", &items.join(&b",\n  "[..]), self.tail].concat()
    }

    /// The definition without its AUTO_INCREMENT counter, and that counter.
    pub fn split_counter(&self) -> (Vec<u8>, u64) {
        const OPTION: &[u8] = b" AUTO_INCREMENT=";
        let mut sql = self.sql();
        let Some(at) = find(&outline(self.tail), OPTION) else { return (sql, 1) };
        let value = self.tail[at + OPTION.len()..]
            .split(|byte| !byte.is_ascii_digit())
            .next()
            .unwrap_or_default();
        let start = sql.len() - self.tail.len() + at;
        sql.drain(start..start + OPTION.len() + value.len());
        (sql, String::from_utf8_lossy(value).parse().unwrap_or(1))
    }

    /// For MySQL. It shows a column that inherits the table's collation with COLLATE alone, and one that was created
    /// with that clause with CHARACTER SET too.
    pub fn inherit_collation(&mut self) {
        let mut options = self.tail.split(u8::is_ascii_whitespace);
        let Some(default) = options.find_map(|option| option.strip_prefix(b"COLLATE=")) else {
            return;
        };
        let clause = [b" COLLATE ", default].concat();
        for item in
            self.items.iter_mut().filter(|item| item.is("`") && !item.has(" CHARACTER SET "))
        {
            if let Some(at) = find(&item.outline, &clause)
                && item.outline.get(at + clause.len()).is_none_or(|next| *next == b' ')
            {
                item.sql.drain(at..at + clause.len());
                item.outline.drain(at..at + clause.len());
            }
        }
    }

    /// Removes the non-unique indexes, and returns the ALTER TABLE clauses that add them. Leaves them if something
    /// needs one, or if they would end up in another order.
    pub fn take_plain_indexes(&mut self) -> Option<Vec<u8>> {
        let primary = self.items.iter().find_map(|item| item.sql.strip_prefix(b"PRIMARY KEY ("))?;
        let is_obstacle = |item: &Item| {
            ["FULLTEXT", "SPATIAL", "VECTOR"].iter().any(|kind| item.is(kind))
                || item.has("FOREIGN KEY")
                || item.has(" AUTO_INCREMENT") && !primary.starts_with(item.name())
                // An index on an expression adds a hidden column.
                || !item.is("`") && !item.is("CONSTRAINT") && [b"((", b",("].iter().any(|it| find(&item.sql, *it).is_some())
        };
        if self.items.iter().any(is_obstacle) {
            return None;
        }
        let indexes = self.items.extract_if(.., |item| item.is("KEY `"));
        let clauses: Vec<Vec<u8>> = indexes.map(|item| [b"ADD ", &item.sql[..]].concat()).collect();
        (!clauses.is_empty()).then(|| clauses.join(&b','))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(items: &[&str]) -> String {
        format!(
            "CREATE TABLE `a (\n` (\n  {}\n) ENGINE=InnoDB COLLATE=utf8mb4_bin COMMENT='\\n)'",
            items.join(",\n  ")
        )
    }

    const ID: &str = "`i d` int NOT NULL AUTO_INCREMENT";
    const ODD: &str = "`,``\n)` enum('a,\\\\','it''s)') COMMENT 'FOREIGN KEY, COLLATE utf8mb4_bin'";
    const PRIMARY: &str = "PRIMARY KEY (`i d`)";

    #[test]
    fn plain_indexes_are_taken_out() {
        let sql = table(&[
            ID,
            ODD,
            PRIMARY,
            "UNIQUE KEY `u` (`a`)",
            "KEY `k` (`a`,`b`(3))",
            "KEY `l` (`b`)",
        ]);
        let mut definition = Definition::parse(sql.as_bytes()).unwrap();
        assert_eq!(definition.sql(), sql.as_bytes());
        assert_eq!(
            definition.take_plain_indexes().unwrap(),
            b"ADD KEY `k` (`a`,`b`(3)),ADD KEY `l` (`b`)"
        );
        assert_eq!(definition.sql(), table(&[ID, ODD, PRIMARY, "UNIQUE KEY `u` (`a`)"]).as_bytes());
    }

    #[test]
    fn indexes_stay_where_something_depends_on_them() {
        for other in [
            &[][..],
            &["PRIMARY KEY (`a`,`i d`)"],
            &[PRIMARY, "FULLTEXT KEY `f` (`a`)"],
            &[PRIMARY, "KEY `e` (`a`,(`a` + 1))"],
            &[PRIMARY, "CONSTRAINT `c` FOREIGN KEY (`a`) REFERENCES `p` (`a`)"],
        ] {
            let sql = table(&[&[ID, "KEY `k` (`i d`)"], other].concat());
            assert_eq!(
                Definition::parse(sql.as_bytes()).unwrap().take_plain_indexes(),
                None,
                "{sql}"
            );
        }
    }

    #[test]
    fn only_an_inherited_collation_is_removed() {
        let explicit = "`b` text CHARACTER SET utf8mb4 COLLATE utf8mb4_bin";
        let sql = table(&["`a` char(2) COLLATE utf8mb4_bin NOT NULL", explicit, ODD]);
        let mut definition = Definition::parse(sql.as_bytes()).unwrap();
        definition.inherit_collation();
        assert_eq!(definition.sql(), table(&["`a` char(2) NOT NULL", explicit, ODD]).as_bytes());
    }
}
