//! The routes that depend on the engine.

use plimsoll_mysql::server::Upstream;
use plimsoll_mysql_backend::apply::skip::{ApplierStatus, SkipRequest};
use plimsoll_mysql_backend::doctor::gtid_mode::GtidChange;
use plimsoll_mysql_backend::verify;
use plimsoll_node::openapi::Routes;
use plimsoll_replication::report::Consumer;

use super::{allow_rewind, hold, native, postgres, seed};
use crate::engine::Engine;
use crate::engine::mysql::eligibility::findings::Verified;
use crate::engine::mysql::feed::query::Asked;
use crate::engine::mysql::http::adopt::Adopt;
use crate::engine::mysql::http::binlog_retention::ReaderRetention;
use crate::engine::mysql::http::feed::{Acknowledged, Consumers};
use crate::engine::mysql::http::gtid_mode::GtidRequest;
use crate::engine::mysql::http::rewind::{Rewind, RewindAnswer};
use crate::engine::mysql::http::verify::Only;
use crate::engine::mysql::http::{
    self, adopt, applier, binlog_retention, eligibility, feed, gtid_mode, rejoin, resync, rewind,
};
use crate::engine::mysql::rejoin::{held_tail, replay};
use crate::engine::native::request::{Ask as NativeAsk, Done as NativeDone, NativePosition};
use crate::engine::postgres::replica::slots::missing::MissingSlot;
use crate::engine::postgres::restart::RestartOutlook;
use crate::engine::postgres_replica::http as postgres_replica;
use crate::http::bodies::{Adopted, FindingsChange};
use crate::http::routes::WITNESS;
use crate::replica::seed_request::SeedOptions;

const NO_COORDINATOR: (u16, &str) = (503, "The coordinator is unreachable.");
const COORDINATOR_REFUSED: (u16, &str) = (409, "The coordinator refused the request.");
const BEHIND: (u16, &str) =
    (503, "This member has not reached the token, or the archive is unreachable.");
const LOG_FAILED: (u16, &str) = (500, "The agent's files cannot be read or written.");

pub(super) fn all(api: &mut Routes<Engine>) {
    change_feed(api);
    consumers(api);
    applier(api);
    recovery(api);
    postgres_source(api);
    migration(api);
    verification(api);
    source(api);
    holds(api);
}

fn holds(api: &mut Routes<Engine>) {
    api.post(
        "/v1/hold",
        hold::hold,
        "hold",
        "Stop this replica at a timestamp, for `plimsoll hold`",
    )
    .body::<hold::HoldRequest>(true)
    .json::<hold::HoldAnswer>(200, "The step is done.")
    .errors(&[(409, "The replica cannot be held, or the lease has ended.")]);
}

fn change_feed(api: &mut Routes<Engine>) {
    api.get("/v1/changes", feed::changes, "changes", "Stream the change feed")
        .query::<Asked>(&[
            ("consumer", "Resume at this consumer's offset, which belongs to its filters. A new one is created at `from`."),
            ("from", "A token, `timestamp:TIME`, a GTID set, `FILE:POS`, `earliest` or `latest`. Required except with `snapshot` or a known consumer. A token or timestamp wins over the consumer's offset."),
            ("snapshot", "Start with the existing rows, in place of `from`. A consumer that has acknowledged its snapshot resumes instead."),
            ("tables", "Only these tables, such as `shop.orders,crm.*,tenant_*.invoices`."),
            ("exclude_tables", "Leave out these tables, in the same form."),
            ("hash_columns", "In JSON: replace the values of these columns by their HMAC-SHA-256. The header `Plimsoll-Hash-Key` has its key, in hexadecimal."),
            ("exclude_columns", "In JSON: leave out these columns, such as `shop.users.password,*.*.ssn`."),
            ("allow_missing", "Only warn about a filter that matches no table or column."),
            ("change_filters", "Store other table or column filters, another hash key or another `destination` with the consumer, instead of refusing them."),
            ("destination", "In JSON: a name for where the reader delivers the changes, to which the consumer then belongs. Its snapshots are resumable from their first line, and leave out no change."),
            ("topics", "In JSON: refuse tables that cannot have a Kafka topic, because two names give the same one or a foreign key changes rows without row events. DDL gets `unlogged`, also if it changes a primary key."),
            ("resumable", "With `snapshot`, in JSON: add checkpoints, whose tokens resume the snapshot."),
            ("snapshot_tables", "In JSON: also deliver the existing rows of these tables, resumably."),
            ("convert_types", "In JSON: give MariaDB's UUID, INET4 and INET6 values as text. Default: `true`."),
            ("column_types", "In JSON: add the columns' SQL types to each row."),
            ("describe_ddl", "In JSON: add its kind and tables to each DDL."),
            ("describe_tables", "In JSON: add its table's exact definition to each row, and to DDL the tables whose rows it changes."),
            ("describe_cascades", "In JSON: add the lines from which `plimsoll tail` keeps its cascade index."),
            ("progress_interval", "How soon a progress line follows records without changes, from `10ms`. Default: `5s`."),
            ("xa", "In JSON: add a line for each step of an XA branch, and first for those that are prepared at the start."),
            ("format", "Default: `json`."),
            ("without_triggers", "With `format=sql`: leave out DDL for triggers and events."),
            ("convert_charsets", "In JSON: give text in sjis, gbk and the like as strings. Default: `true`."),
            ("report_statements", "Report statement-format DML and continue, instead of ending."),
        ])
        .text(
            200,
            "application/x-ndjson",
            "An endless stream with one change per line (schemas/change.md), or SQL. If the feed \
             fails, the last line is an `Error`.",
        )
        .errors(&[
            (404, "The consumer is new and `from` is missing, or a filter matches nothing."),
            COORDINATOR_REFUSED,
            (409, "Or the options do not fit the consumer, no snapshot is possible, or the consumer's snapshot is incomplete."),
            (410, "That position is no longer in the log."),
            LOG_FAILED,
            NO_COORDINATOR,
            BEHIND,
        ]);
    api.get("/v1/changes/end", feed::end, "changesEnd", "Get the present end of the change feed")
        .details("Used by `plimsoll tail --until now`.")
        .json::<feed::FeedEnd>(200, "A feed has caught up at the first `last` or `progress` line with this LSN or a later one.")
        .errors(&[(503, "The source does not answer, or the log is behind its binlog.")]);
}

fn consumers(api: &mut Routes<Engine>) {
    api.get("/v1/consumers", feed::list, "consumers", "List the change feed's consumers")
        .json::<Consumers>(200, "All consumers of the cluster.")
        .errors(&[COORDINATOR_REFUSED, NO_COORDINATOR]);
    api.post("/v1/consumers/{name}", feed::acknowledge, "acknowledge", "Store a consumer's offset")
        .name("The consumer's name.")
        .body::<Acknowledged>(true)
        .json::<Consumer>(200, "The offset is durable.")
        .errors(&[COORDINATOR_REFUSED, LOG_FAILED, NO_COORDINATOR, BEHIND]);
    api.post(
        "/v1/consumers/{name}/delivered",
        feed::delivered,
        "reportDelivered",
        "Report how far a consumer is, without moving its offset",
    )
    .details("For a consumer whose offset trails on purpose. Its lag metric counts from here. The log is kept from its offset.")
    .name("The consumer's name.")
    .body::<feed::Delivered>(true)
    .json::<Consumer>(200, "It is noted.")
    .errors(&[COORDINATOR_REFUSED, LOG_FAILED, NO_COORDINATOR, BEHIND]);
    api.delete("/v1/consumers/{name}", feed::remove, "removeConsumer", "Remove a consumer")
        .name("The consumer's name.")
        .status(204, "Removed.")
        .errors(&[COORDINATOR_REFUSED, NO_COORDINATOR]);
    api.post(
        "/v1/binlog/retention",
        binlog_retention::set,
        "binlogRetention",
        "Make retention wait for a binlog reader, or stop that",
    )
    .body::<ReaderRetention>(true)
    .json::<Consumers>(200, "The reader's consumer, if it exists now.")
    .errors(&[COORDINATOR_REFUSED, NO_COORDINATOR]);
}

fn applier(api: &mut Routes<Engine>) {
    const OUTCOME: &str = "The state once it has caught up or stopped again, or after 10 s.";
    api.get(
        "/v1/applier",
        applier::show,
        "applier",
        "Get the applier's error and the failed transaction",
    )
    .details("Used by `plimsoll replica show`.")
    .json::<ApplierStatus>(200, "The applier's state.")
    .errors(&[(409, "This member is not a replica.")]);
    api.post("/v1/applier/retry", applier::retry, "retryApplier", "Restart a stopped applier")
        .details("Used by `plimsoll replica retry`. Does nothing if the applier is not stopped.")
        .json::<ApplierStatus>(200, OUTCOME)
        .errors(&[(409, "This member is not a replica, or the transaction cannot be retried.")]);
    api.post("/v1/applier/skip", applier::skip, "skipTransaction", "Skip the failed transaction")
        .details("Used by `plimsoll replica skip`. Excludes the replica until it is verified.")
        .body::<SkipRequest>(true)
        .json::<ApplierStatus>(200, OUTCOME)
        .errors(&[(409, "The applier is not stopped at that LSN, or the skip failed.")]);
}

fn recovery(api: &mut Routes<Engine>) {
    api.get(
        "/v1/rewind",
        rewind::rewind,
        "rewind",
        "Get the position to truncate a former source's binlog at",
    )
    .details("Used by `plimsoll rewind`.")
    .json::<Rewind>(200, "")
    .json::<RewindAnswer>(200, "The position, with evidence if this server was replaced.")
    .errors(&[LOG_FAILED, (503, "A failover is in progress. Retry.")]);
    api.post("/v1/rewind", allow_rewind::consent, "allowRewind", "Allow pg_rewind to remove what a former PostgreSQL primary has beyond the log")
        .details("Used by `plimsoll rewind`. The agent does the work afterwards; `/v1/status` shows the result.")
        .json::<()>(200, "")
        .errors(&[(409, "This member is the source, or its server is not PostgreSQL."), LOG_FAILED]);
    api.post(
        "/v1/rejoin",
        rejoin::answer,
        "rejoin",
        "Inspect or drop a former source's unreplicated transactions",
    )
    .details("Used by `plimsoll rejoin`.")
    .body::<held_tail::Request>(true)
    .json::<Option<held_tail::Summary>>(200, "")
    .json::<Vec<String>>(200, "")
    .json::<Vec<replay::Step>>(200, "Depends on `do`.")
    .errors(&[(409, "The transactions have changed, or cannot be undone."), LOG_FAILED]);
}

fn postgres_source(api: &mut Routes<Engine>) {
    let refused = (
        409,
        "This member has no PostgreSQL primary or standby, or the server has failed or is not ready.",
    );
    api.get(
        "/v1/restart",
        postgres::outlook,
        "restartOutlook",
        "Show what a restart of the PostgreSQL server would change",
    )
    .details("Used by `plimsoll restart`. Fails if the configuration files have an error.")
    .json::<RestartOutlook>(200, "")
    .errors(&[refused]);
    api.post("/v1/restart", postgres::restart, "restart", "Restart the PostgreSQL server")
        .details("Used by `plimsoll restart`. A protected source is restarted only while failover is paused.")
        .json::<()>(200, "The restart is under way.")
        .errors(&[refused]);
    api.get(
        "/v1/slots",
        postgres::missing_slots,
        "missingSlots",
        "List the logical slots that a promotion of this standby would lose",
    )
    .details("Used by `plimsoll switchover`.")
    .json::<Vec<MissingSlot>>(200, "")
    .errors(&[refused]);
}

fn migration(api: &mut Routes<Engine>) {
    api.post("/v1/adopt", adopt::adopt, "adopt", "Set the position of a restored replica")
        .details(
            "Used by `plimsoll adopt`. The replica is excluded from promotion until it is verified \
             or accepted.",
        )
        .body::<Adopt>(true)
        .json::<Adopted>(200, "The replica applies from there.")
        .errors(&[
            (409, "This member is not a replica, or the position cannot be used."),
            (503, "The agent is stopping."),
        ]);
    api.post("/v1/seed", seed::start, "seed", "Fill this member's server from a snapshot")
        .details("Used by `plimsoll member rebuild`. `seeding` in the status shows the progress.")
        .body::<SeedOptions>(true)
        .json::<()>(200, "The request is stored.")
        .errors(&[(409, "This member is not a replica, or the donor is unsuitable."), LOG_FAILED]);
    api.get(
        "/v1/seed/databases",
        seed::databases,
        "seedDatabases",
        "List the databases that seeding would delete",
    )
    .json::<Vec<String>>(200, "Those with a table, view, routine or event.")
    .errors(&[(409, "This member has no server, or the server does not answer.")]);
    api.post("/v1/seed/cancel", seed::cancel, "cancelSeed", "Stop seeding this member's server")
        .json::<()>(200, "The request is deleted.")
        .errors(&[(409, "This member is not being seeded."), LOG_FAILED]);
    api.post(
        "/v1/native",
        native::native,
        "native",
        "Run one step of a move to or from native replication",
    )
    .details("Used by `plimsoll detach` and `plimsoll attach`.")
    .body::<NativeAsk>(true)
    .json::<NativeDone>(200, "")
    .json::<Option<NativePosition>>(200, "Depends on `ask`.")
    .errors(&[(409, "The step failed, or does not apply to this member.")]);
    api.post(
        "/v1/native/check",
        native::check,
        "checkNativeAccount",
        "Test a native replication account",
    )
    .details("Logs in at the source from this agent's host. Changes nothing.")
    .body::<Upstream>(true)
    .json::<NativeDone>(200, "The account can replicate.")
    .errors(&[WITNESS, (409, "Or the account cannot replicate.")]);
}

fn verification(api: &mut Routes<Engine>) {
    api.post("/v1/verify", http::verify::verify, "verify", "Run one step of a data comparison")
        .details("Used by `plimsoll verify`. Each request renews the run's lease.")
        .query::<Only>(&[(
            "tables",
            "For `catalog`: only these tables, such as `shop.orders,shop.items`.",
        )])
        .body::<verify::Request>(true)
        .json::<verify::Held>(200, "Depends on `do`.")
        .json::<verify::Snapshot>(200, "")
        .json::<verify::Catalog>(200, "")
        .json::<verify::Chunk>(200, "")
        .json::<verify::Rows>(200, "")
        .json::<verify::Nothing>(200, "")
        .text(400, "text/plain", "")
        .json::<verify::Refusal>(409, "The step failed.")
        .text(415, "text/plain", "The content type is not JSON.")
        .text(422, "text/plain", "The JSON is not a valid request.")
        .json::<verify::Refusal>(503, "A temporary failure.");
    let errors = [
        (400, "The body is not a valid request."),
        (409, "This member is not a PostgreSQL replica, or the operation failed."),
    ];
    api.post(
        "/v1/postgres/verify",
        postgres_replica::verify,
        "verifyPostgres",
        "Compare a PostgreSQL replica with the source",
    )
    .details("Used by `plimsoll verify`. Responds when the comparison has ended.")
    .body::<plimsoll_mysql_to_postgres::verify::Request>(true)
    .json::<plimsoll_mysql_to_postgres::verify::Report>(200, "The result.")
    .errors(&errors);
    api.post(
        "/v1/postgres/detach",
        postgres_replica::detach,
        "detachPostgres",
        "Make a PostgreSQL replica standalone",
    )
    .details("Used by `plimsoll detach NAME`. It cannot be undone, and is safe to repeat.")
    .body::<plimsoll_mysql_to_postgres::detach::Request>(true)
    .json::<plimsoll_mysql_to_postgres::detach::Report>(200, "The database is detached.")
    .errors(&errors);
    let errors = [(409, "This member is not a replica."), (503, "The result was not stored.")];
    api.post(
        "/v1/eligibility/verified",
        eligibility::verified,
        "verified",
        "Record the result of `plimsoll verify`",
    )
    .body::<Verified>(true)
    .json::<FindingsChange>(200, "Stored.")
    .errors(&errors);
    api.post(
        "/v1/eligibility/accept",
        eligibility::accept,
        "accept",
        "Accept the findings against this replica",
    )
    .details("The accepted findings no longer exclude it from promotion.")
    .json::<FindingsChange>(200, "Stored.")
    .errors(&errors);
}

fn source(api: &mut Routes<Engine>) {
    api.post("/v1/resync", resync::resync, "resync", "Continue the log after a gap")
        .details("For the source's agent, in observe mode, after the source has purged or lost transactions.")
        .json::<()>(200, "Accepted.")
        .errors(&[(409, "Capture has not stopped here, or the source is protected."), LOG_FAILED]);
    api.post(
        "/v1/gtids/enable",
        gtid_mode::enable,
        "enableGtids",
        "Enable GTIDs at a MySQL source",
    )
    .details(
        "Used by `plimsoll protect on`. Changes only a server that `init` or `join` has set up.",
    )
    .body::<GtidRequest>(true)
    .json::<GtidChange>(200, "")
    .errors(&[(409, "This member is not a protected source, or its server has refused.")]);
}
