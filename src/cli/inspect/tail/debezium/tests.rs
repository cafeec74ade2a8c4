//! The expected values are those that Debezium 3.6 printed for the same rows.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::value::Kind;
use super::*;
use crate::explain::Code;

const OPENING: &str = r#"{"token":"T","lsn":7,"timestamp":"1799524572900000.1","gtid":"0-11-116","position":{"file":"binlog.000001","offset":343},"commit_time":"2027-01-09T19:56:12.049130Z","server_id":11,"index":2,"last":true"#;
const TABLE: &str = r#""table":{"database":"d","name":"t"}"#;
const DEFINITION: &str = r#""definition":{"flavor":"mariadb","columns":[["a","int"],["b","varchar(9)"],["c","date"]],"key":["b","a"]}"#;
const ROW: &str = r#"{"a":1,"b":"x","c":"1970-01-03"}"#;

fn line(op: &str, fields: &str) -> String {
    format!("{OPENING},\"op\":\"{op}\",{fields}}}\n")
}

fn row(op: &str, before: &str, after: &str) -> String {
    line(op, &format!("{TABLE},\"before\":{before},\"after\":{after},{DEFINITION}"))
}

/// Each message's key and value.
fn encode(encoder: &mut Encoder, line: &str) -> Result<Vec<(String, Value)>, Coded> {
    let mut out = Vec::new();
    encoder.encode(line.as_bytes(), &mut out).inspect_err(|_| assert!(out.is_empty()))?;
    let parts = |Message { key, value, .. }| {
        let value = value.map(|value: Vec<u8>| serde_json::from_slice(&value).unwrap());
        (String::from_utf8(key.unwrap_or_default()).unwrap(), value.unwrap_or_default())
    };
    Ok(out.into_iter().map(parts).collect())
}

fn written(kind: &str, value: &str, place: Place) -> Option<String> {
    let mut out = Vec::new();
    Kind::of(kind).unwrap().write(value.as_bytes(), place, &mut out)?;
    String::from_utf8(out).ok()
}

#[test]
fn values() {
    let point = r#"{"srid":4326,"wkb":"AQEAAAAAAAAAAAAAAOqMoDlZPilG"}"#;
    let with_x = r#"{"x":0.0,"y":1.0E30,"wkb":"AQEAAAAAAAAAAAAAAOqMoDlZPilG","srid":4326}"#;
    let large = format!("\"1{}\"", "0".repeat(64));
    for (kind, value, expected) in [
        ("bigint", r#""-9223372036854775808""#, "-9223372036854775808"),
        ("decimal(10,2)", r#""-1.28""#, r#""gA==""#),
        ("decimal(10,2) unsigned", r#""0.00""#, r#""AA==""#),
        ("decimal(65,0)", &large, r#""GE8D6T/59Nqnl+1uOO1kv2ofAQAAAAAAAAAA""#),
        ("float(7,3)", "1.234", "1.2339999675750732"),
        ("bit(1)", r#""1""#, "true"),
        ("bit(9)", r#""000000001""#, r#""AQA=""#),
        ("date", r#""1500-03-01""#, "-171605"),
        ("date", r#""0000-00-00""#, "null"),
        ("datetime not null", r#""0000-00-00T00:00:00""#, "0"),
        ("datetime(3)", r#""1500-03-01T01:01:01.100""#, "-14826668338900"),
        ("datetime(4)", r#""1969-12-31T23:59:59.9999""#, "-100"),
        ("timestamp(2) not null", r#""0000-00-00T00:00:00.00Z""#, r#""1970-01-01T00:00:00Z""#),
        ("time", r#""-838:59:59""#, "-3020399000000"),
        ("time(6)", r#""-00:00:01.000001""#, "-1000001"),
        ("binary(4)", r#"{"base64":"YQAAAA=="}"#, r#""YQAAAA==""#),
        ("json", r#""{\"a b\": [1, \"\\\" \\\\\", {}]}""#, r#""{\"a b\":[1,\"\\\" \\\\\",{}]}""#),
        ("geometry", r#"{"srid":0,"wkb":"AQ=="}"#, r#"{"wkb":"AQ==","srid":null}"#),
        ("point", point, with_x),
        ("vector", r#"{"base64":"AADAPw=="}"#, "[1.5]"),
    ] {
        assert_eq!(
            written(kind, value, Place::Change).as_deref(),
            Some(expected),
            "{kind} {value}"
        );
    }
    for (kind, value, place, expected) in [
        (
            "timestamp(3)",
            r#""2020-01-01T00:00:00.100Z""#,
            Place::Snapshot,
            r#""2020-01-01T00:00:00.1Z""#,
        ),
        (
            "timestamp(3)",
            r#""2020-01-01T00:00:00.000Z""#,
            Place::Snapshot,
            r#""2020-01-01T00:00:00Z""#,
        ),
        ("double", "10000000.0", Place::Key, "1.0E7"),
        ("float", "0.0001", Place::Key, "1.0E-4"),
    ] {
        assert_eq!(written(kind, value, place).as_deref(), Some(expected), "{kind} {value}");
    }
}

#[test]
fn a_value_that_does_not_fit_is_not_written() {
    for (kind, value) in [
        ("date", r#""2020-00-01""#),
        ("date not null", r#""2021-02-29""#),
        ("datetime", r#""0000-00-00T12:00:00""#),
        ("varchar(9)", r#"{"base64":"/w==","charset":"sjis"}"#),
        ("blob", r#"{"base64":"/w==","charset":"unknown"}"#),
        ("enum", "2"),
        ("set uncertain", r#""3""#),
        ("double", r#""NaN""#),
        ("geometry", r#"{"base64":""}"#),
    ] {
        assert_eq!(written(kind, value, Place::Change), None, "{kind} {value}");
    }
}

#[test]
fn an_update_has_the_envelope() {
    let mut messages = encode(&mut Encoder::new("p"), &row("update", ROW, ROW)).unwrap();
    let (key, mut value) = messages.pop().unwrap();
    assert!(messages.is_empty() && key == r#"{"b":"x","a":1}"#, "{key}");
    let [ms, us, ns] = ["ts_ms", "ts_us", "ts_ns"].map(|name| value[name].take().as_i64().unwrap());
    assert_eq!((ms, ns), (us / 1000, us * 1000));
    let source = json!({
        "version": concat!("plimsoll-", env!("CARGO_PKG_VERSION")), "connector": "mariadb", "name": "p",
        "ts_ms": 1_799_524_572_049_i64, "ts_us": 1_799_524_572_049_130_i64, "ts_ns": 1_799_524_572_049_130_000_i64,
        "snapshot": "false", "db": "d", "table": "t", "sequence": null, "server_id": 11, "gtid": "0-11-116",
        "file": "binlog.000001", "pos": 343, "row": 2, "thread": null, "query": null,
    });
    let image = json!({ "a": 1, "b": "x", "c": 2 });
    let expected = json!({
        "before": image, "after": image, "source": source, "transaction": null, "op": "u",
        "ts_ms": null, "ts_us": null, "ts_ns": null,
    });
    assert_eq!(value, expected);
}

#[test]
fn a_changed_key_is_a_delete_a_tombstone_and_a_create() {
    let after = r#"{"a":1,"b":"é🚢\u001a\\ua","c":null}"#;
    let messages = encode(&mut Encoder::new("p"), &row("update", ROW, after)).unwrap();
    let short = |(key, value): &(String, Value)| {
        json!([key, value["op"], value["before"]["a"], value["after"]["a"]])
    };
    let (old, new) = (r#"{"b":"x","a":1}"#, r#"{"b":"é\uD83D\uDEA2\u001A\\ua","a":1}"#);
    let expected = json!([[old, "d", 1, null], [old, null, null, null], [new, "c", null, 1]]);
    assert_eq!(messages.iter().map(short).collect::<Value>(), expected);
}

#[test]
fn what_no_message_can_express_is_refused() {
    let warning = r#""warnings":[{"code":"PLM555","message":"rows of d.t","tables":[]}]"#;
    let insert = row("insert", "null", ROW);
    let value = Code::DEBEZIUM_VALUE;
    for (line, code, words) in [
        (row("delete", r#"{"a":1,"b":"x"}"#, "null"), value, "lacks column c in a row of d.t"),
        (
            row("insert", "null", r#"{"a":1,"b":{"differences":[{}]},"c":null}"#),
            value,
            "lacks column b",
        ),
        (insert.replace("01-03", "00-03"), value, "column c of d.t has a date"),
        (insert.replace("\"date\"", "\"unknown\""), value, "the type of column c of d.t"),
        (insert.replace(r#"["a","int"],"#, ""), value, "column a of d.t is excluded"),
        (insert.replace(r#"["b","a"]"#, "null"), value, "the definition of d.t"),
        (insert.replace(DEFINITION, r#""metadata":"absent""#), value, "the definition of d.t"),
    ] {
        // The table is known with another definition.
        let mut encoder = Encoder::new("p");
        encode(&mut encoder, &insert).unwrap();
        let refused = encode(&mut encoder, &line).unwrap_err();
        assert!(refused.code == code && refused.text.contains(words), "{line}: {refused}");
    }
    let other =
        line("insert", &format!("{TABLE},\"before\":null,\"after\":{ROW},{DEFINITION},{warning}"));
    assert_eq!(encode(&mut Encoder::new("p"), &other.replace("555", "556")).unwrap().len(), 1);
}

#[test]
fn a_topic_has_only_characters_that_kafka_allows() {
    let message =
        Message { database: "d-1".into(), table: "k 6é$".into(), key: None, value: None };
    assert_eq!(topic("p.q", &message), "p.q.d-1.k_6__");
}

proptest! {
    #[test]
    fn a_decimal_is_its_digits_in_the_fewest_bytes(number in any::<i128>(), shift in 0..128_u32) {
        let number = number >> shift;
        let text = written("decimal(65,0)", &format!("\"{number}\""), Place::Change).unwrap();
        let bytes = STANDARD.decode(text.trim_matches('"')).unwrap();
        let bits = 129 - number.leading_zeros().max(number.leading_ones());
        prop_assert_eq!(&bytes[..], &number.to_be_bytes()[16 - bits.div_ceil(8) as usize..]);
    }

    #[test]
    fn names_and_text_stay_as_they_are(
        name in r#"(\},"before":|,"definition":|,"index":|\]\}\]\}|\\|"|\PC){1,4}"#,
        text in r#"(\},"after":|,"warnings":\[|\\|"|[\x00-\x1f]|\PC){0,6}"#,
    ) {
        let (quoted, image) = (json!(name), json!({ &name: text }));
        let fields = format!(
            r#""table":{{"database":{quoted},"name":{quoted}}},"before":{image},"after":null,"definition":{{"flavor":"mysql","columns":[[{quoted},"text"]],"key":[{quoted}]}}"#
        );
        let messages = encode(&mut Encoder::new("p"), &line("delete", &fields)).unwrap();
        let (key, value) = &messages[0];
        prop_assert_eq!(&serde_json::from_str::<Value>(key).unwrap(), &image);
        prop_assert_eq!((&value["before"], &value["source"]["table"]), (&image, &quoted));
    }

    #[test]
    fn a_damaged_line_causes_no_panic(at in any::<prop::sample::Index>(), byte in prop::sample::select(&b"\"\\{}[],:.-0T\xff"[..])) {
        let mut line = row("update", ROW, ROW).into_bytes();
        let (at, mut encoder) = (at.index(line.len()), Encoder::new("p"));
        line[at] = byte;
        for line in [&line[..], &line[..at]] {
            let mut out = Vec::new();
            prop_assert!(encoder.encode(line, &mut out).is_ok() || out.is_empty());
        }
    }
}
