//! A dump request: the command, and the session variables with which a reader has prepared it. [pure]

use std::time::Duration;

use plimsoll_mysql::binlog::reader::Reader;
use plimsoll_mysql::binlog::{self, Checksum, MariadbGtidList, MysqlGtidSet};
use plimsoll_mysql::protocol::server::command::BINLOG_DUMP_GTID;
use plimsoll_mysql::server::{Flavor, Row, text};

use crate::error::Error;

const NON_BLOCKING: u16 = 1;
/// MariaDB only. MySQL uses this bit for something else.
const SEND_ANNOTATE_ROWS: u16 = 2;
/// The `@mariadb_slave_capability` from which a reader understands GTID events.
const CAPABILITY_GTID: u64 = 4;
/// The servers' own minimum.
const HEARTBEAT_MIN: Duration = Duration::from_millis(1);

/// The query for the row that [`Request::parse`] takes.
pub fn settings_query(flavor: Flavor) -> String {
    let skip_replication = if flavor == Flavor::Mariadb { "@@skip_replication" } else { "0" };
    let values = [
        "COALESCE(@source_binlog_checksum, @master_binlog_checksum)",
        "COALESCE(@source_heartbeat_period, @master_heartbeat_period)",
        "COALESCE(@rpl_semi_sync_replica, @rpl_semi_sync_slave)",
        "@@net_write_timeout",
        "COALESCE(@replica_uuid, @slave_uuid)",
        "@mariadb_slave_capability",
        "@slave_connect_state",
        "@slave_until_gtid",
        skip_replication,
        "@slave_gtid_until_before_gtids",
    ];
    format!("SELECT {} LIMIT 1", values.map(|value| format!("CAST({value} AS BINARY)")).join(", "))
}

/// The transactions that a reader already has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Gtids {
    Mysql(MysqlGtidSet),
    Mariadb(MariadbGtidList),
}

/// MariaDB's `START SLAVE UNTIL`.
#[derive(Debug, Clone)]
pub struct Until {
    /// Where each domain ends.
    pub last: MariadbGtidList,
    /// `SQL_BEFORE_GTIDS`: those transactions themselves are not wanted.
    pub is_exclusive: bool,
}

/// How a reader wants its events.
#[derive(Debug, Clone, Copy)]
pub struct Dialect {
    pub flavor: Flavor,
    /// What it expects of the first event. `None` if it does not understand checksums.
    pub checksum: Option<Checksum>,
    /// It expects the semi-sync header before each event.
    pub semi_sync: bool,
    /// MariaDB: it wants ANNOTATE_ROWS events.
    pub annotate_rows: bool,
    /// MariaDB: it understands GTID events.
    pub gtid_events: bool,
    /// MariaDB: it does not want what was written with `skip_replication`.
    pub skips_marked: bool,
    /// It may save the events as files, whose byte offsets must be positions.
    pub fills_gaps: bool,
}

impl Dialect {
    /// That of a current native replica.
    pub fn plain(flavor: Flavor) -> Dialect {
        let checksum = Some(Checksum::Crc32);
        Dialect {
            flavor,
            checksum,
            semi_sync: false,
            annotate_rows: true,
            gtid_events: true,
            skips_marked: false,
            fills_gaps: false,
        }
    }
}

#[derive(Debug, Clone)]
pub struct Request {
    pub server_id: u32,
    /// It has sent `COM_REGISTER_SLAVE`, as every native replica does.
    pub is_replica: bool,
    /// Empty for the first file.
    pub file: String,
    pub offset: u64,
    /// [`crate::Member::replica_has`], for a position in a server's own binlog.
    pub replica_has: Option<bool>,
    pub gtids: Option<Gtids>,
    pub until: Option<Until>,
    /// A MySQL replica's own `server_uuid`.
    pub uuid: String,
    /// It waits for new transactions at the end.
    pub follows: bool,
    pub heartbeat: Option<Duration>,
    /// How long it may leave a write unread.
    pub write_timeout: Duration,
    pub dialect: Dialect,
}

impl Request {
    /// `command` is a `COM_BINLOG_DUMP` or `COM_BINLOG_DUMP_GTID`.
    pub fn parse(command: &[u8], settings: &Row, flavor: Flavor) -> Result<Request, Error> {
        let Dump { flags, server_id, file, offset, gtids } =
            Dump::read(command).map_err(|_| Error::Malformed("the dump request"))?;
        if flavor == Flavor::Mariadb && gtids.is_some() {
            return Err(Error::Unsupported("MySQL's GTIDs in a MariaDB cluster"));
        }
        let is_set = |column: usize| settings.get(column).is_some_and(Option::is_some);
        let number = |column: usize| text(settings, column).parse::<f64>().unwrap_or(0.0) as u64;
        let list = |column: usize| {
            let list = (flavor == Flavor::Mariadb && is_set(column))
                .then(|| text(settings, column).parse());
            list.transpose().map_err(|error: binlog::BadGtidSet| {
                Error::Position(format!("{:.200}", error.to_string()))
            })
        };
        let checksum = if text(settings, 0).eq_ignore_ascii_case("CRC32") {
            Checksum::Crc32
        } else {
            Checksum::None
        };
        let gtids = gtids.map(Gtids::Mysql).or(list(6)?.map(Gtids::Mariadb));
        Ok(Request {
            server_id,
            is_replica: false,
            replica_has: Some(false),
            file: String::from_utf8_lossy(file).trim_end_matches('\0').to_owned(),
            offset,
            until: list(7)?
                .filter(|_| gtids.is_some())
                .map(|last| Until { last, is_exclusive: number(9) != 0 }),
            gtids,
            uuid: text(settings, 4).to_ascii_lowercase(),
            follows: flags & NON_BLOCKING == 0 && server_id != 0,
            heartbeat: (number(1) > 0).then(|| Duration::from_nanos(number(1)).max(HEARTBEAT_MIN)),
            write_timeout: Duration::from_secs(number(3).clamp(1, u32::MAX.into())),
            dialect: Dialect {
                flavor,
                checksum: is_set(0).then_some(checksum),
                semi_sync: number(2) != 0,
                annotate_rows: flags & SEND_ANNOTATE_ROWS != 0,
                gtid_events: number(5) >= CAPABILITY_GTID,
                skips_marked: number(8) != 0,
                fills_gaps: false,
            },
        })
    }
}

struct Dump<'a> {
    flags: u16,
    server_id: u32,
    file: &'a [u8],
    offset: u64,
    gtids: Option<MysqlGtidSet>,
}

impl<'a> Dump<'a> {
    fn read(command: &'a [u8]) -> Result<Dump<'a>, binlog::Error> {
        let mut reader = Reader::new(command, "dump request");
        if reader.u8()? != BINLOG_DUMP_GTID {
            let (offset, flags, server_id) = (reader.u32()?.into(), reader.u16()?, reader.u32()?);
            return Ok(Dump { flags, server_id, file: reader.rest(), offset, gtids: None });
        }
        let (flags, server_id, name_length) = (reader.u16()?, reader.u32()?, reader.u32()?);
        let (file, offset) = (reader.take_u64(name_length.into())?, reader.u64()?);
        // Some clients leave an empty set out, and some state a wrong length.
        let set = reader.rest().get(4..).unwrap_or_default();
        let gtids = if set.is_empty() { MysqlGtidSet::new() } else { MysqlGtidSet::decode(set)? };
        Ok(Dump { flags, server_id, file, offset, gtids: Some(gtids) })
    }
}
