use std::io::Write;

use super::*;

const A: &str = "3e11fa47-71ca-11e1-9e33-c80aa9429562:1-5";
const B: &str = "4e11fa47-71ca-11e1-9e33-c80aa9429562:1-7:9";
const POSITION: &str = "-- CHANGE MASTER TO MASTER_LOG_FILE='bin.000002', MASTER_LOG_POS=77;\n";

/// Reads `path` in a directory with these files.
fn read_in(files: &[(&str, &[u8])], path: &str) -> Result<Found, String> {
    let dir = tempfile::tempdir().unwrap();
    for (name, bytes) in files {
        fs::write(dir.path().join(name), bytes).unwrap();
    }
    read(&dir.path().join(path)).map_err(|error| error.text)
}

fn of_dump(bytes: impl AsRef<[u8]>) -> Result<String, String> {
    read_in(&[("dump", bytes.as_ref())], "dump").map(|found| found.backup.to_string())
}

#[test]
fn every_spelling_in_a_dump() {
    let (both, at) = (format!("{A},{B}"), "bin.000002:77");
    for (text, expected) in [
        (POSITION.to_owned(), at),
        (POSITION[3..].trim_end().to_owned(), at),
        ("-- CHANGE REPLICATION SOURCE TO SOURCE_LOG_FILE='bin.000002', SOURCE_LOG_POS=77;".into(), at),
        ("CHANGE MASTER 'c' TO MASTER_PORT=1,\n MASTER_LOG_FILE='bin.000002', MASTER_LOG_POS=77;".into(), at),
        (format!("SET @@GLOBAL.GTID_PURGED='{A},\n{B}';\n"), &both),
        (format!("SET @@GLOBAL.GTID_PURGED=/*!80000 '+'*/ '{A},\n{B}';\n"), &both),
        (format!("/* SET @@GLOBAL.GTID_PURGED='+{A},\n{B}'; */\n"), &both),
        (format!("SET @@GLOBAL.GTID_PURGED='';\n{POSITION}"), at),
        (format!("{POSITION}-- GTID state at the end of the backup\nSET @@GLOBAL.GTID_PURGED='{A}';"), at),
        ("/*M!100001 SET GLOBAL gtid_slave_pos='0-1-5' */;".into(), "0-1-5"),
        (
            format!(
                "CHANGE MASTER TO MASTER_USE_GTID=slave_pos;\n{POSITION}-- it's a comment\n\
                 INSERT INTO `it's` VALUES (--1,'a''b\\\\');\n-- SET GLOBAL gtid_slave_pos='3-1-2,0-1-5';\n"
            ),
            "0-1-5,3-1-2 (bin.000002:77)",
        ),
    ] {
        assert_eq!(of_dump(&text).as_deref(), Ok(expected), "{text}");
    }
}

#[test]
fn a_dump_is_read_as_people_store_it() {
    let text = format!(
        "{POSITION}INSERT INTO t VALUES ('\u{2727}');\nSET @@GLOBAL.GTID_PURGED='{A},\n{B}';\n"
    );
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let utf16 = |bytes: fn(u16) -> [u8; 2]| windows.encode_utf16().flat_map(bytes).collect();
    let gzip = |bytes: &[u8]| {
        let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        packed.write_all(bytes).unwrap();
        packed.finish().unwrap()
    };
    let forms: [Vec<u8>; 4] =
        [text.into(), windows.clone().into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)];
    for plain in forms {
        let two_members = [gzip(&plain[..31]), gzip(&plain[31..])].concat();
        for bytes in [two_members, zstd::encode_all(&plain[..], 1).unwrap(), plain] {
            assert_eq!(of_dump(&bytes), Ok(format!("{A},{B} (bin.000002:77)")), "{bytes:?}");
        }
    }
    assert!(of_dump(&gzip(POSITION.as_bytes())[..30]).is_err());
}

#[test]
fn a_look_alike_is_never_taken() {
    let fake = "-- CHANGE MASTER TO MASTER_LOG_FILE=\"bin.000009\", MASTER_LOG_POS=4;";
    let start = "INSERT INTO t VALUES (";
    for text in [
        format!("{start}'\\'\n{fake}\n');\n"),
        format!("{start}'x'); {fake}\n"),
        format!("{start}{}{fake}\n1);\n", " ".repeat((1 << 20) - start.len())),
        format!("{start}'{}\n{fake}\n');\n", "x".repeat(3 << 20)),
        format!(
            "DELIMITER ;;\nCREATE PROCEDURE p() BEGIN SELECT '\\';\n{fake}\nEND ;;\nDELIMITER ;\n"
        ),
        format!("/*\n{fake}\n*/\n"),
    ] {
        assert!(of_dump(&text).unwrap_err().contains("--master-data=2"), "{text:.200}");
        assert_eq!(of_dump(text + POSITION).as_deref(), Ok("bin.000002:77"));
    }
}

#[test]
fn a_bad_dump_is_refused_with_the_cause() {
    for (text, cause) in [
        (String::new(), "records none"),
        (format!("{POSITION}{}", POSITION.replace("77", "78")), "two positions"),
        (POSITION[..POSITION.len() - 3].to_owned(), "cut off"),
        (format!("SET @@GLOBAL.GTID_PURGED='{A},\n"), "cut off"),
        ("SET @@GLOBAL.GTID_PURGED='soon';".to_owned(), "malformed"),
        (format!("SET @@GLOBAL.GTID_PURGED='{}", format!("{A},\n").repeat(30_000)), "1 MiB"),
        ("XBSTCK01".to_owned(), "xbstream"),
    ] {
        assert!(of_dump(&text).unwrap_err().contains(cause), "{text:.200}");
    }
}

#[test]
fn a_dump_gives_the_row_of_a_replicas_checkpoint() {
    for (insert, lsn, mid_batch) in [
        ("`checkpoint` VALUES\r\n(1,'replica','c1','s2',3,77,9);", Some(77), false),
        ("`checkpoint` (`id`, `role`) VALUES (1,'replica','c1','s2',NULL,77,9);", Some(77), false),
        ("`checkpoint` VALUES (1,'source','c1','s2',3,NULL,NULL);", None, false),
        ("`skipped` VALUES (1,'replica','c1','s2',3,77,9);", None, false),
        ("`intent` VALUES\n(0,80,'logged','9 1');", None, true),
    ] {
        let found =
            dump::scan(format!("USE `plimsoll`;\nINSERT INTO {insert}\n").as_bytes()).unwrap();
        let wanted = lsn.and_then(wal::Lsn::new).map(|lsn| ("c1".to_owned(), lsn));
        assert_eq!((found.replica_checkpoint, found.mid_batch), (wanted, mid_batch), "{insert}");
    }
}

#[test]
fn a_dump_shows_whether_it_is_whole_and_has_a_checkpoint() {
    let scan = |text: String| dump::scan(text.as_bytes()).unwrap();
    let head = "-- MySQL dump 10.13\n";
    assert!(scan(head.into()).unfinished && !scan(format!("{head}-- Dump completed\n")).unfinished);
    for (database, has) in [("plimsoll", true), ("shop", false)] {
        let text = format!("USE `{database}`;\nINSERT INTO `checkpoint` VALUES\n(1);\n");
        assert_eq!(scan(text).backup.has_checkpoint, has);
    }
}

#[test]
fn the_metadata_of_every_tool() {
    let set = format!("{A},\n{B}");
    let info = format!(
        "uuid = u\nbinlog_pos = filename 'bin.000002', position '77', GTID of the last change '{set}'\nx = y\n"
    );
    let upstream = "SHOW SLAVE STATUS:\n\tLog: other.000001\n\tPos: 4\n\tGTID:\n";
    for (name, text) in [
        ("xtrabackup_binlog_info", format!("bin.000002\t77\t{set}\n")),
        ("mariadb_backup_binlog_info", format!("./bin.000002\t77\t{set}\r\n")),
        ("xtrabackup_info", info.clone()),
        ("mariadb_backup_info", info),
        ("metadata", format!("SHOW MASTER STATUS:\n\tLog: bin.000002\n\tPos: 77\n\tGTID:{set}\n\n{upstream}")),
        ("metadata", format!("[master]\nFile = bin.000002\nPosition = 77\nExecuted_Gtid_Set = {set}\n")),
        (
            "metadata",
            format!(
                "[source]\n# executed_gtid_set = \"{A},{B}\"\n# SOURCE_LOG_FILE = \"bin.000002\"\n\
                 # SOURCE_LOG_POS = 77\n[replication]\nSOURCE_LOG_FILE = \"other.000001\"\nSOURCE_LOG_POS = 4\n"
            ),
        ),
        ("@.json", serde_json::json!({ "binlogFile": "bin.000002", "binlogPosition": 77, "gtidExecuted": set }).to_string()),
    ] {
        for path in ["", name] {
            let found = read_in(&[(name, text.as_bytes())], path).unwrap().backup;
            assert_eq!(found.to_string(), format!("{A},{B} (bin.000002:77)"), "{text}");
            assert!(!found.has_checkpoint);
        }
    }
    let old = b"SHOW MASTER STATUS:\n\tLog: bin.000002\n\tPos: 77\n\tGTID:(null)\n";
    let found = read_in(&[("metadata", old), ("plimsoll.checkpoint.sql.gz", b"")], "").unwrap();
    assert!(found.backup.has_checkpoint && found.backup.gtids.is_none());
    let inconsistent = br#"{"binlogFile": "b.1", "binlogPosition": 4, "consistent": false}"#;
    assert!(read_in(&[("@.json", inconsistent)], "").unwrap_err().contains("inconsistent"));
    assert!(read_in(&[("metadata.partial", old)], "").unwrap_err().contains("unfinished"));
}
