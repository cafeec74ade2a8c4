//! Converts names between utf8 and a statement's character set. The server does it, so that both agree.

use plimsoll_mysql::binlog::StatusVars;
use plimsoll_mysql::changes::charset_of_collation;
use plimsoll_mysql::server::{Error, Session, quote_bytes};

/// A statement's `character_set_client`; `None` if its names are utf8.
#[derive(Debug, Clone, Copy)]
pub struct Charset(Option<&'static str>);

impl Charset {
    pub fn of(session: &StatusVars<'_>) -> Charset {
        let name = session.charset.and_then(|set| charset_of_collation(set.client.into()));
        Charset(name.filter(|&name| !name.starts_with("utf8") && name != "binary"))
    }

    pub fn is_utf8(self) -> bool {
        self.0.is_none()
    }

    pub async fn decode(self, session: &mut Session, text: Vec<u8>) -> Result<String, Error> {
        let text = convert(session, text, self.0.map(|client| (client, "utf8mb4"))).await?;
        Ok(String::from_utf8_lossy(&text).into_owned())
    }

    pub async fn encode(self, session: &mut Session, utf8: Vec<u8>) -> Result<Vec<u8>, Error> {
        convert(session, utf8, self.0.map(|client| ("utf8mb4", client))).await
    }
}

async fn convert(
    session: &mut Session,
    text: Vec<u8>,
    charsets: Option<(&str, &str)>,
) -> Result<Vec<u8>, Error> {
    let Some((from, to)) = charsets.filter(|_| !text.is_ascii()) else { return Ok(text) };
    let bytes = quote_bytes(&text);
    let sql = format!("SELECT CAST(CONVERT(CONVERT({bytes} USING {from}) USING {to}) AS BINARY)");
    Ok(session.row(sql).await?.into_iter().flatten().next().unwrap_or(text))
}
