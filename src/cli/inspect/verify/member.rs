//! The verification's client for one agent.

use std::sync::Arc;
use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use plimsoll_mysql_to_postgres::verify as postgres;
use serde::de::DeserializeOwned;

use crate::agent::Verified;
use crate::cluster::causes;
use crate::explain::Code;
use crate::http::{Answer, Client};
use crate::verify::{
    Ask, Catalog, Chunk, Nothing, Range, Reader, Refusal, Request, RowPrint, Rows, TableName,
};

/// A digest of a large table without a key is one request.
pub(super) const WITHIN: Duration = Duration::from_secs(3600 + 60);

/// For requests that an agent answers from memory. Far shorter than a lease, so that a hung agent does not make the
/// other agents' leases expire.
const AT_ONCE: Duration = Duration::from_secs(4);

/// Pausing an applier takes seconds; finding a source's snapshot point takes some minutes at most. Added to the time
/// that the request itself specifies.
const SOON: Duration = Duration::from_secs(30);
const MOMENT: Duration = Duration::from_secs(300);
/// All tables of a PostgreSQL replica are one request.
const WHOLE: Duration = Duration::from_secs(7 * 24 * 3600);

/// An agent and its server.
#[derive(Clone)]
pub(super) struct Member {
    pub name: String,
    http: String,
    pub id: String,
    client: Arc<Client>,
}

/// Why an agent failed a request.
pub(super) type Failure = Refusal;

impl Member {
    pub fn new(name: String, http: String, id: String, client: Arc<Client>) -> Member {
        Member { name, http, id, client }
    }

    pub fn ask<A: DeserializeOwned>(&self, ask: Ask) -> Result<A, Failure> {
        let request = Request { id: self.id.clone(), ask };
        self.post("/v1/verify", &request, within(&request.ask))
    }

    /// The catalog, with at least `only` these tables if there are any.
    pub fn catalog(&self, only: &[TableName]) -> Result<Catalog, Failure> {
        let names: Vec<String> = only.iter().map(TableName::to_string).collect();
        if !names.is_empty() && !names.iter().any(|name| name.contains(',')) {
            let list = names.join(",");
            let path =
                format!("/v1/verify?tables={}", utf8_percent_encode(&list, NON_ALPHANUMERIC));
            let request = Request { id: self.id.clone(), ask: Ask::Catalog };
            // An agent refuses a very long list.
            if let Ok(catalog) = self.post(&path, &request, WITHIN) {
                return Ok(catalog);
            }
        }
        self.ask(Ask::Catalog)
    }

    /// Has a replica's agent store the result, which decides about promotion and reads.
    pub fn record(&self, run: Verified) -> Result<Nothing, Failure> {
        self.post("/v1/eligibility/verified", &Verified { id: self.id.clone(), ..run }, SOON)
    }

    /// Has a PostgreSQL replica's agent do a whole comparison.
    pub fn compare_postgres(
        &self,
        request: &postgres::Request,
    ) -> Result<postgres::Report, Failure> {
        self.post("/v1/postgres/verify", request, WHOLE)
    }

    fn post<A: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl serde::Serialize,
        within: Duration,
    ) -> Result<A, Failure> {
        let posted = self.client.post_within(&self.http, path, Some(body), within);
        let Answer { status, text } = posted.map_err(|error| Refusal {
            error: format!("the agent of {}: {}", self.name, causes(&error)),
            code: Code::PEER_UNREACHABLE,
            again: false,
        })?;
        let not_understood = |error: String| Refusal {
            error: format!("unexpected response from the agent of {}: {error}", self.name),
            code: Code::VERIFY_NOT_PROVEN,
            again: false,
        };
        if !(200..300).contains(&status) {
            let refusal = serde_json::from_str::<Refusal>(&text);
            return Err(refusal.unwrap_or_else(|_| not_understood(format!("{status}: {text}"))));
        }
        serde_json::from_str(&text).map_err(|error| not_understood(error.to_string()))
    }

    /// Renews the agent's lease for this verification.
    pub fn renew(&self) {
        // If the lease has expired, the next request reports it.
        let _ = self.ask::<Nothing>(Ask::Renew);
    }

    /// Has the agent release everything that it holds for this verification.
    pub fn end(&self) {
        // If this fails, the lease expires anyway.
        let _ = self.ask::<Nothing>(Ask::End);
    }

    pub fn table<'a>(&'a self, table: &'a TableName) -> TableAt<'a> {
        TableAt { member: self, table }
    }
}

/// The timeout after which an agent counts as hung.
fn within(ask: &Ask) -> Duration {
    match ask {
        Ask::Renew | Ask::End => AT_ONCE,
        Ask::Hold => SOON,
        Ask::SourceSnapshot { .. } => MOMENT,
        Ask::ReplicaSnapshot { wait_seconds, .. } => Duration::from_secs(*wait_seconds) + SOON,
        Ask::Catalog | Ask::Chunk { .. } | Ask::Rows { .. } => WITHIN,
    }
}

/// A table at one server.
pub(super) struct TableAt<'a> {
    member: &'a Member,
    table: &'a TableName,
}

impl Reader for TableAt<'_> {
    type Error = Failure;

    fn chunk(&mut self, range: &Range, rows: Option<u64>) -> Result<Chunk, Failure> {
        let (table, range) = (self.table.clone(), range.clone());
        self.member.ask(Ask::Chunk { table, range, rows })
    }

    fn rows(&mut self, range: &Range) -> Result<Vec<RowPrint>, Failure> {
        let (table, range) = (self.table.clone(), range.clone());
        let Rows { rows } = self.member.ask(Ask::Rows { table, range })?;
        Ok(rows)
    }
}
