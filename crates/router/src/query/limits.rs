//! The size limit of a request of SQL over HTTP. A request over it is refused at once, and no other server is tried.

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Value};

use super::Error;
use super::request::QueryRequest;

/// The servers' default `net_buffer_length`. They check `max_allowed_packet` only for packets that exceed their buffer.
const ALWAYS_FITS: u64 = 16 << 10;

/// Refuses a statement that would make the server close the connection.
///
/// # Errors
/// [`Error::Request`] names the limit; or the server cannot be asked for it.
pub async fn check_request(conn: &mut Conn, request: &QueryRequest) -> Result<(), Error> {
    let size = largest_packet(request);
    if size < ALWAYS_FITS {
        return Ok(());
    }
    let limit: Option<u64> =
        conn.query_first("SELECT @@max_allowed_packet").await.map_err(Error::driver)?;
    match limit {
        Some(limit) if size >= limit => Err(Error::Request(format!(
            "the statement needs a packet of {size} bytes, but the server's max_allowed_packet is \
             {limit}; send less data, or raise max_allowed_packet"
        ))),
        _ => Ok(()),
    }
}

/// The longer of `COM_STMT_PREPARE` and `COM_STMT_EXECUTE`.
fn largest_packet(request: &QueryRequest) -> u64 {
    let count = request.params.len() as u64;
    let values: u64 = request.params.iter().map(Value::bin_len).sum();
    let execute = 11 + count.div_ceil(8) + 2 * count + values;
    execute.max(1 + request.sql.len() as u64)
}
