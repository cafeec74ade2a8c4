//! Runs a statement whose rows have large cells. These go ahead in pieces, into variables of the session.
//!
//! The client copies a parameter into two buffers, and keeps them for as long as the session lasts.

use std::collections::BTreeMap;

use tokio_postgres::Client;
use tokio_postgres::types::Type;

use super::arrays::{Arrays, Large};

const PIECE_BYTES: usize = 1 << 20;
const SET: &str = "SELECT FROM set_config('plimsoll_piece.p'||$1,encode($2,'base64'),false)";
const CLEAR: &str =
    "SELECT count(set_config('plimsoll_piece.p'||n,'',false)) FROM generate_series(1,$1) n";

/// `sql` reads the `arrays` by [`super::arrays::Unnest`]. Only one call may run in a session at a time.
pub(super) async fn execute(
    client: &Client,
    sql: &str,
    arrays: &Arrays,
) -> Result<u64, tokio_postgres::Error> {
    let (mut pieces, mut by_parameter) = (0_i32, BTreeMap::<usize, Vec<_>>::new());
    for Large { parameter, position, bytes } in &arrays.large {
        let first = pieces + 1;
        for piece in bytes.chunks(PIECE_BYTES) {
            pieces += 1;
            client.query_typed(SET, &[(&pieces, Type::INT4), (&piece, Type::BYTEA)]).await?;
        }
        let joined = format!(
            "(SELECT string_agg(decode(current_setting('plimsoll_piece.p'||n),'base64'),'' ORDER BY n) \
             FROM generate_series({first},{pieces}) n)"
        );
        by_parameter.entry(*parameter).or_default().push((*position, joined));
    }
    let sql = by_parameter
        .iter()
        .fold(sql.to_owned(), |sql, (parameter, cells)| with_cells(&sql, *parameter, cells));
    let count = client.execute(sql.as_str(), &arrays.parameters()).await?;
    client.query_typed(CLEAR, &[(&pieces, Type::INT4)]).await?;
    Ok(count)
}

/// Puts `cells` into the array of a parameter. Each is a position, ascending, and an expression for its bytes.
fn with_cells(sql: &str, parameter: usize, cells: &[(u64, String)]) -> String {
    let carriers = [("bytea", "", ""), ("text", "convert_from(", ",'UTF8')")];
    carriers.into_iter().fold(sql.to_owned(), |sql, (kind, open, close)| {
        let array = format!("${parameter}::{kind}[]");
        let (mut parts, mut next) = (Vec::new(), 1);
        for (position, bytes) in cells {
            parts.push(format!("({array})[{next}:{}]||ARRAY[{open}{bytes}{close}]", position - 1));
            next = position + 1;
        }
        parts.push(format!("({array})[{next}:]"));
        sql.replace(&format!("unnest({array})"), &format!("unnest({})", parts.join("||")))
    })
}
