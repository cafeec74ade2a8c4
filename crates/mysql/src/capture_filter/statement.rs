//! What the filter does with a logged statement.

use bytes::Bytes;
use wal::TransactionClass;

use super::reach::{accessed, cursor, may_change, mentions, target};
use super::{Edit, Filter, UNCHECKED_MAX};
use crate::binlog::{
    Checksum, EVENT_MAX, Event, EventHeader, EventKind, QueryCharset, QueryEvent, QueryRole,
    build_event, expand_compressed,
};
use crate::changes::statement::{is_dml, query_body};
use crate::changes::{Error, credentials, statement_text};
use crate::provider;
use crate::sql::Cursor;

/// Takes the place of another database's DML. Readers see DML in the chosen database, whose tables are not known.
const TRACE: &str = "DO 0 /* another database's statement, which may change this one through a trigger, stored \
    function, view or foreign key; its text is not stored */";

/// The status variable with the character sets, and the id of utf8mb4_general_ci.
const CHARSETS: u8 = 4;
const UTF8MB4: u16 = 45;

impl Filter {
    pub(super) fn statement(
        &mut self,
        event: &Event,
        checksum: Checksum,
        class: Option<TransactionClass>,
    ) -> Result<Edit, Error> {
        let event = &expand_compressed(event, checksum, EVENT_MAX as u64)?;
        let Some(body) = query_body(event, checksum)? else { return Ok(Edit::Keep) };
        let query = QueryEvent::decode(&body)?;
        let class = match query.role() {
            QueryRole::Other => class.unwrap_or(TransactionClass::Rows),
            QueryRole::CreateTable | QueryRole::CreateTableStart => {
                class.unwrap_or(TransactionClass::CreateSelect)
            }
            _ => return Ok(Edit::Keep),
        };
        let text = statement_text::decode(event, &query, class, self.dialect);
        let (database, sql) = (String::from_utf8_lossy(query.database), cursor(&text, event));
        let is_own = mentions(&database, sql.clone(), |name| self.scope.has(name));
        if let Some(chosen) = &self.scope.database {
            if is_about_accounts(sql.clone()) {
                return Ok(Edit::Drop);
            }
            if self.dependencies.follow(&database, sql.clone()) {
                self.influence = self.dependencies.influence_on(chosen);
                self.has_new_dependencies = true;
            }
            if is_dml(&text, event) {
                let may_change_it =
                    may_change(&database, &text, event, |name| self.scope.has(name))
                        || accessed(event).is_none()
                            && self.influence.is_set_off_by(&database, sql.clone());
                if !may_change_it {
                    if accessed(event).is_none()
                        && !provider::is_statement(query.text, query.database)
                    {
                        self.note_unchecked(&database, sql);
                    }
                    return Ok(Edit::Drop);
                } else if !is_own {
                    let (database, text) = (chosen.as_bytes(), TRACE.as_bytes());
                    let trace = QueryEvent { status_vars: &[], database, text, ..query };
                    return Ok(Edit::Replace(build(&event.header, &trace, checksum)?));
                }
            }
        }
        if self.scope.keeps_passwords && is_own {
            return Ok(Edit::Keep);
        }
        let hidden = credentials::hide(&text, event);
        if *hidden == *text {
            return Ok(Edit::Keep);
        }
        let status_vars = match text.as_bytes() == query.text {
            true => query.status_vars.to_vec(),
            false => for_unicode(&query),
        };
        let hidden = QueryEvent { status_vars: &status_vars, text: hidden.as_bytes(), ..query };
        Ok(Edit::Replace(build(&event.header, &hidden, checksum)?))
    }

    fn note_unchecked(&mut self, database: &str, sql: Cursor<'_>) {
        if !self.dependencies.is_complete && self.unchecked.len() < UNCHECKED_MAX {
            let table = target(database, sql).unwrap_or_else(|| format!("{database}.*"));
            self.has_new_unchecked |= self.unchecked.insert(table);
        }
    }
}

/// A server's definition has an account too.
fn is_about_accounts(mut sql: Cursor<'_>) -> bool {
    sql.skip_prefix();
    sql.is_any(&[
        "GRANT|REVOKE",
        "CREATE|ALTER|DROP|RENAME USER|ROLE|SERVER",
        "CREATE OR REPLACE USER|ROLE|SERVER",
        "SET PASSWORD",
        "SET DEFAULT ROLE",
    ])
}

/// Its status variables, for a text that was converted from the client's character set.
fn for_unicode(query: &QueryEvent<'_>) -> Vec<u8> {
    let mut all = query.status_vars.to_vec();
    let Some(logged) = query.session().ok().and_then(|session| session.charset) else { return all };
    let encode = |QueryCharset { client, connection, server }: QueryCharset| -> Vec<u8> {
        let ids = [client, connection, server].into_iter().flat_map(u16::to_le_bytes);
        std::iter::once(CHARSETS).chain(ids).collect()
    };
    let (old, new) = (encode(logged), encode(QueryCharset { client: UTF8MB4, ..logged }));
    if let Some(at) = all.windows(old.len()).position(|bytes| bytes == old.as_slice()) {
        all[at..at + new.len()].copy_from_slice(&new);
    }
    all
}

/// A QUERY event. The database and the status variables must be no longer than a server's.
pub(super) fn build(
    header: &EventHeader,
    query: &QueryEvent<'_>,
    checksum: Checksum,
) -> Result<Bytes, Error> {
    let body: [&[u8]; 9] = [
        &query.thread_id.to_le_bytes(),
        &query.seconds.to_le_bytes(),
        &[query.database.len() as u8],
        &query.error_code.to_le_bytes(),
        &(query.status_vars.len() as u16).to_le_bytes(),
        query.status_vars,
        query.database,
        &[0],
        query.text,
    ];
    Ok(build_event(&EventHeader { kind: EventKind::QUERY, ..*header }, &body, checksum)?)
}
