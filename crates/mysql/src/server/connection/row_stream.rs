//! The rows of a query, one at a time.

use mysql_async::{QueryResult, TextProtocol, Value};

use crate::server::{Error, Row};

/// The rows of all statements of one packet. Read it to its end before the session is used again.
pub struct RowStream<'a>(pub(super) QueryResult<'a, 'static, TextProtocol>);

impl RowStream<'_> {
    /// The next row, without a deadline. Not cancel-safe.
    pub async fn next(&mut self) -> Result<Option<Row>, Error> {
        let bytes = |value| if let Value::Bytes(bytes) = value { Some(bytes) } else { None };
        loop {
            // After the last result, one more call reports a failure of the last statement.
            let last = self.0.is_empty();
            match self.0.next().await.map_err(Error::from_driver)? {
                Some(row) => return Ok(Some(row.unwrap().into_iter().map(bytes).collect())),
                None if last => return Ok(None),
                None => {}
            }
        }
    }
}
