//! Each released message (schemas/wire.md) is read, and written again with all its values.

use bytes::Bytes;
use plimsoll::freshness::message as router;
use plimsoll::report::{self, phase};
use plimsoll::ship::message as member;
use plimsoll::timestamp::message as timestamp;
use plimsoll::wire::Message;
use plimsoll::wire::hello::{VERSIONS, Versions};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::fixture::includes;
use crate::support::{Context, Result, bail, ensure};

/// Each line has a kind, and a body in JSON or hexadecimal.
const MESSAGES: &str = include_str!("c0fcdae/wire.txt");

#[test]
fn messages_lose_no_value() -> Result<()> {
    MESSAGES.lines().try_for_each(|line| check(line).context(line))
}

fn check(line: &str) -> Result<()> {
    let (kind, body) = line.split_once(' ').context("no body")?;
    let kind = kind.parse()?;
    if let Ok(bytes) = hex::decode(body) {
        let now = rewrite_binary(kind, bytes.into()).map(hex::encode);
        ensure!(now.as_deref() == Some(body), "written as {now:?}");
        return Ok(());
    }
    let now = rewrite_json(&Message { kind, body: body.to_owned().into() })?;
    includes(&now, &serde_json::from_str(body)?)
}

fn rewrite<T: Serialize + DeserializeOwned>(message: &Message) -> Result<Value> {
    Ok(json!(message.json::<T>()?))
}

/// Must use the types that the processes use for each kind.
fn rewrite_json(message: &Message) -> Result<Value> {
    use member::kind;
    match message.kind {
        kind::PROMISE | kind::ATTACH => rewrite::<member::Ask>(message),
        kind::PROMISED | kind::ATTACHED => rewrite::<member::MemberLog>(message),
        kind::REFUSED => rewrite::<plimsoll::log::Refusal>(message),
        kind::FETCH => rewrite::<member::Fetch>(message),
        kind::INQUIRY => rewrite::<plimsoll_agent::Inquiry>(message),
        report::REQUEST => rewrite::<report::Request>(message),
        report::ANSWER => rewrite::<report::Answer>(message),
        report::VIEW => rewrite::<report::ViewMessage>(message),
        report::REPORT => Ok(plimsoll_replication::report::Report::decode(&message.body)?.encode()),
        report::KNOWN => rewrite::<Option<report::ViewMessage>>(message),
        report::REDIRECT => rewrite::<report::Redirect>(message),
        report::ROUTER_PORTS => rewrite::<report::RouterPorts>(message),
        router::kind::SERVER => rewrite::<router::Announcement>(message),
        _ => bail!("unknown kind"),
    }
}

fn rewrite_binary(number: u8, body: Bytes) -> Option<Vec<u8>> {
    use router::kind;
    Some(match number {
        1 => timestamp::Welcome::decode(number, &body)?.encode().to_vec(),
        2 => timestamp::Tick::decode(number, &body)?.encode().to_vec(),
        3 | 4 => {
            let (written_as, bytes, length) = timestamp::Answer::decode(number, &body)?.encode();
            (written_as == number).then(|| bytes[..length].to_vec())?
        }
        member::kind::APPEND => member::decode_append(body).ok()?.0.encode().to_vec(),
        member::kind::REPORT => member::Report::decode(body).ok()?.encode().to_vec(),
        kind::FRESHNESS => router::ServerFreshness::decode(body)?.encode().to_vec(),
        kind::NAMED => router::encode_names(&router::decode_names(body)?),
        kind::CLOSED | kind::FOUND => {
            let (request, timestamp) = router::decode_answer(&body)?;
            router::encode_answer(request, timestamp).to_vec()
        }
        kind::FIND => {
            let (request, gtid) = router::decode_find(&body)?;
            router::encode_find(request, &gtid)
        }
        kind::ASK | kind::CLOSE | kind::SHOW | kind::CONFIRM | kind::PAUSING | kind::PAUSED => {
            router::decode_number(&body)?.to_le_bytes().to_vec()
        }
        _ => return None,
    })
}

#[test]
fn the_last_release_has_a_common_version_and_the_first_has_none() {
    assert_eq!(VERSIONS.common(Versions { least: 1, most: 2 }), Some(2));
    assert_eq!(VERSIONS.common(Versions { least: 1, most: 1 }), None);
}

#[test]
fn states_that_other_processes_act_on_keep_their_text() {
    assert_eq!(phase::GONE, "gone");
    assert_eq!(phase::APPLIER_STOPPED, "applier stopped");
    assert_eq!(phase::TABLES_STOPPED, "following; some tables have stopped");
    assert_eq!(phase::NOT_REPLICATING, "not replicating");
    assert_eq!([phase::SEED_COPYING, phase::SEED_STOPPED], ["copying", "stopped"]);
}
