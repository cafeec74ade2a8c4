//! Has the server parse a large batch in a single-byte character set. Pure.
//!
//! In a multibyte character set, the servers' lexers make a function call for each byte of a BINLOG statement. Base64
//! is the same in latin1, which needs none.

use super::packet::Part;

/// Before the batch's rows, and after them. The latter is the setting of [`crate::apply::sql::context::ROWS`].
pub const ENTER: &str = "SET character_set_client=latin1;";
pub const LEAVE: &str = "SET character_set_client=utf8mb3;";
/// A smaller batch saves less than the two statements cost.
const BYTES_MIN: usize = 32 << 10;

/// Whether to send these parts between [`ENTER`] and [`LEAVE`]. Statements such as SAVEPOINT have names in UTF-8.
pub fn applies_to<'a>(mut parts: impl Iterator<Item = &'a Part>) -> bool {
    let add = |bytes: usize, part: &Part| matches!(part, Part::Rows(_)).then(|| bytes + part.len());
    parts.try_fold(0, add).is_some_and(|bytes| bytes >= BYTES_MIN)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn only_a_large_batch_without_sql_text_is_parsed_as_latin1() {
        let rows = || Part::Rows(vec![vec![Bytes::from(vec![0; BYTES_MIN / 2])]]);
        let savepoint = Part::Statement("SAVEPOINT `é`".into());
        assert!(applies_to([rows(), rows()].iter()));
        assert!(!applies_to([rows()].iter()));
        assert!(!applies_to([rows(), rows(), savepoint].iter()));
        assert!(crate::apply::sql::context::ROWS.ends_with(&LEAVE["SET ".len()..LEAVE.len() - 1]));
    }
}
