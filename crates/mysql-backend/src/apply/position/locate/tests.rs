use super::*;

fn record(lsn: u64, body: Body) -> Record {
    let timestamp = Timestamp::new(lsn, 0).unwrap();
    Record { lsn: Lsn::new(lsn).unwrap(), timestamp, body }
}

fn start() -> Record {
    // The file's magic, then its format description, whose header gives its length.
    let file = include_bytes!("../../../../../../tests/corpus/binlog/mariadb-10.11.bin");
    let length = u32::from_le_bytes(file[13..17].try_into().unwrap()) as usize;
    record(
        1,
        Body::EpochStart(wal::EpochStart {
            member: "s1".to_owned(),
            server_uuid: "u".to_owned(),
            server_version: "10.11".to_owned(),
            position: BinlogPosition::new("bin.000001", 400),
            last_gtid: None,
            end_crc: None,
            format_description: file[4..4 + length].to_vec().into(),
        }),
    )
}

fn transaction(lsn: u64, gtid: &str) -> Record {
    let position = |offset| BinlogPosition::new("bin.000001", offset);
    record(
        lsn,
        Body::Transaction(wal::Transaction {
            class: TransactionClass::Rows,
            start: position(lsn * 1000),
            end: position(lsn * 1000 + 500),
            gtid: gtid.parse().ok(),
            commit_micros: 0,
            end_crc: 0,
            events: bytes::Bytes::new(),
        }),
    )
}

/// The log begins after 0-1-309.
#[test]
fn a_backups_position_is_where_its_set_ends_in_the_log() {
    let log = [start(), transaction(2, "0-1-310"), transaction(3, "0-1-311")];
    for (set, stands) in [
        ("0-1-308", None),
        ("0-1-309", Some(1)),
        ("0-1-310", Some(2)),
        ("0-1-311", Some(3)),
        ("0-1-312", None),
        ("1-1-309", None),
    ] {
        let at: At = set.parse().unwrap();
        let mut search = Search::new(&at);
        log.iter().for_each(|record| search.record(record).unwrap());
        let found = search.finish().ok().map(|place| place.lsn.get());
        assert_eq!(found, stands, "{set}");
    }
}

/// The log has only its start, after 0-1-309.
#[test]
fn a_backup_ahead_of_the_log_is_refused() {
    let mut start = start();
    let Body::EpochStart(context) = &mut start.body else { panic!("an EpochStart") };
    context.last_gtid = "0-1-309".parse().ok();
    for (set, stands) in [("0-1-308", false), ("0-1-309", true), ("0-1-310", false)] {
        let at: At = set.parse().unwrap();
        let mut search = Search::new(&at);
        let found = search.record(&start).and_then(|()| search.finish());
        assert_eq!(found.is_ok(), stands, "{set}");
    }
}

/// s1 died with 0-1-311, which no quorum had. The next source reused that sequence number.
#[test]
fn another_servers_transaction_of_the_same_number_is_another_one() {
    let log = [start(), transaction(2, "0-1-310"), transaction(3, "0-2-311")];
    let find = |set: &str| {
        let at: At = set.parse().unwrap();
        let mut search = Search::new(&at);
        log.iter().try_for_each(|record| search.record(record))?;
        search.finish().map(|place| place.lsn.get())
    };
    assert!(matches!(find("0-1-311"), Err(Error::GivenUp { .. })));
    assert_eq!((find("0-2-311").unwrap(), find("0-1-310").unwrap()), (3, 2));
}

fn lsn_of(log: &[Record], at: &str, binlog_of: Option<&str>) -> Result<u64, String> {
    let at: At = at.parse().unwrap();
    let mut search = Search { binlog_of, ..Search::new(&at) };
    let found = log.iter().try_for_each(|record| search.record(record));
    found.and_then(|()| search.finish()).map(|at| at.lsn.get()).map_err(|error| error.to_string())
}

#[test]
fn an_older_backup_is_refused_with_both_positions() {
    let log = [start(), transaction(2, "0-1-310")];
    for at in ["0-1-300", "bin.000001:120"] {
        let text = lsn_of(&log, at, None).unwrap_err();
        let both = text.contains(at) && text.contains("starts at bin.000001:400 (LSN 1)");
        assert!(both && text.contains("older than the log"), "{text}");
    }
}

#[test]
fn the_start_of_a_transaction_is_the_end_of_the_one_before() {
    let log = [start(), transaction(2, "0-1-310"), transaction(3, "0-1-311")];
    for (at, lsn) in [(400, 1), (2000, 1), (2500, 2), (3000, 2), (3500, 3)] {
        assert_eq!(lsn_of(&log, &format!("bin.000001:{at}"), None), Ok(lsn));
    }
    assert!(lsn_of(&log, "bin.000001:2100", None).is_err());
}

#[test]
fn a_repeated_file_name_needs_the_server_or_gtids() {
    let (mut failover, mut again) = (start(), transaction(2, "0-2-311"));
    let Body::EpochStart(context) = &mut failover.body else { panic!("an EpochStart") };
    context.member = "s2".to_owned();
    (failover.lsn, again.lsn) = (Lsn::new(3).unwrap(), Lsn::new(4).unwrap());
    let log = [start(), transaction(2, "0-1-310"), failover, again];
    assert!(lsn_of(&log, "bin.000001:2500", None).unwrap_err().contains("file names repeat"));
    assert_eq!(lsn_of(&log, "bin.000001:2500", Some("s1")), Ok(2));
    assert_eq!(lsn_of(&log, "bin.000001:2500", Some("s2")), Ok(4));
    assert_eq!(lsn_of(&log, "0-1-310", None), Ok(2));
}

#[test]
fn a_position_that_a_replica_may_have_kept_is_in_doubt() {
    let mut failover = start();
    let Body::EpochStart(context) = &mut failover.body else { panic!("an EpochStart") };
    (context.member, failover.lsn) = ("s2".to_owned(), Lsn::new(4).unwrap());
    let log = [
        start(),
        transaction(2, "0-1-310"),
        transaction(3, "0-1-311"),
        failover,
        transaction(5, "0-2-312"),
    ];
    for (at, offset, is_in_doubt) in [
        ("0-1-310", 2500, false),
        ("0-1-310", 3000, false),
        ("0-1-310", 342, true),
        ("0-1-311", 3500, true),
        ("bin.000001:3500", 3500, true),
        ("bin.000001:5000", 5000, false),
        ("0-2-312", 342, false),
    ] {
        let at: At = at.parse().unwrap();
        let mut search = Search::new(&at);
        log.iter().try_for_each(|record| search.record(record)).unwrap();
        let doubt =
            search.finish().unwrap().doubt(Some(&BinlogPosition::new("bin.000001", offset)));
        assert_eq!(doubt.is_some(), is_in_doubt, "{at} with {offset}: {doubt:?}");
    }
}

#[test]
fn a_position_that_two_sources_had_is_refused_unless_it_is_the_ports() {
    let mut second = Record { lsn: Lsn::new(3).unwrap(), ..start() };
    let Body::EpochStart(epoch) = &mut second.body else { panic!("an EpochStart") };
    (epoch.member, epoch.position.offset) = ("s2".to_owned(), 2500);
    let header_end = 4 + epoch.format_description.len();
    let log = [start(), transaction(2, "0-1-310"), second, transaction(4, "0-2-311")];
    assert!(lsn_of(&log, "bin.000001:2500", None).unwrap_err().contains("file names repeat"));
    for (file, offset, lsn) in
        [(1, 2500, Some(2)), (3, header_end, Some(3)), (3, 4500, Some(4)), (1, 4500, None)]
    {
        assert_eq!(lsn_of(&log, &format!("plimsoll.{file:020}:{offset}"), Some("s3")).ok(), lsn);
    }
}
