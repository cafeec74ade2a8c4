//! `plimsoll status --clusters`: one line for each cluster.

use serde_json::json;

use crate::client::clusters::{Cluster, Offset, clock_alarms, in_parallel, open_each};
use crate::explain::{Code, Coded};
use crate::http::Credentials;
use crate::terminal::escape::clean;
use crate::terminal::failure::coded;

const HEADINGS: [&str; 8] =
    ["CLUSTER", "STATE", "SOURCE", "MEMBERS", "DELAY", "MAX_CLOCK_SKEW", "CLOCK", "ALARMS"];

/// The text, and whether all clusters commit and their clocks agree.
pub(super) fn report(
    named: &[String],
    credentials: &Credentials,
    json: bool,
) -> anyhow::Result<(String, bool)> {
    let opened = open_each(named, credentials)?.into_iter();
    let opened: Vec<Result<Cluster, Coded>> =
        opened.map(|one| one.map_err(|error| coded(&error, Code::SYSTEM))).collect();
    let offsets = in_parallel(&opened, |one| one.as_ref().ok()?.clock());
    let all = || opened.iter().zip(named).zip(&offsets);
    let measured = all().filter_map(|((one, _), offset)| one.as_ref().ok().zip(*offset));
    let alarms = clock_alarms(&measured.collect::<Vec<_>>());
    let is_well = alarms.is_empty()
        && opened.iter().all(|one| one.as_ref().is_ok_and(|one| one.status.healthy));
    if json {
        let clusters = all().map(|((one, text), offset)| match one {
            Ok(one) => {
                let mut status = json!(one.status);
                status["clock_offset_micros"] = json!(offset.map(|offset| offset.ahead));
                status
            }
            Err(Coded { code, text: error }) => {
                json!({ "name": text, "error": error, "code": code })
            }
        });
        let clusters: Vec<_> = clusters.collect();
        return Ok((json!({ "clusters": clusters, "alarms": alarms }).to_string(), is_well));
    }
    let rows = all().map(|((one, text), offset)| match one {
        Ok(one) => row(one, *offset),
        Err(error) => {
            [text, "UNKNOWN", "-", "-", "-", "-", "-", &error.code.to_string()].map(str::to_owned)
        }
    });
    let rows: Vec<_> = [HEADINGS.map(str::to_owned)].into_iter().chain(rows).collect();
    let rows: Vec<_> = rows.into_iter().map(|row| row.map(|cell| clean(&cell))).collect();
    let width =
        |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
    let line = |row: &[String; 8]| {
        let cells = row.iter().enumerate().map(|(at, cell)| format!("{cell:0$}  ", width(at)));
        cells.collect::<String>().trim_end().to_owned()
    };
    let errors =
        all().filter_map(|((one, text), _)| Some(format!("{text}: {}", one.as_ref().err()?)));
    let notes = errors.chain(alarms.iter().map(|alarm| format!("ALARM {alarm}")));
    let lines: Vec<String> = rows.iter().map(line).chain(notes.map(|note| clean(&note))).collect();
    Ok((lines.join("\n"), is_well))
}

fn row(Cluster { label, status, .. }: &Cluster, offset: Option<Offset>) -> [String; 8] {
    let state = match (status.healthy, status.alarms.is_empty()) {
        (true, true) => "healthy",
        (true, false) => "alarms",
        (false, _) => "NOT HEALTHY",
    };
    let or_dash =
        |text: Option<String>| text.filter(|text| !text.is_empty()).unwrap_or("-".to_owned());
    let works = |member: &plimsoll_coordinator::MemberStatus| {
        member.live && (member.serving || member.role == crate::report::MemberRole::Witness)
    };
    let live = status.members.iter().filter(|member| works(member)).count();
    let delay = status.members.iter().filter_map(|member| member.lag_seconds).reduce(f64::max);
    let millis = |micros: i64| format!("{}.{}", micros.abs() / 1000, micros.abs() % 1000 / 100);
    let clock = offset.map(|Offset { ahead, uncertainty }| {
        format!(
            "{}{}ms +/-{}",
            if ahead < 0 { '-' } else { '+' },
            millis(ahead),
            millis(uncertainty + 99)
        )
    });
    let mut codes: Vec<String> = status.alarms.iter().map(|alarm| alarm.code.to_string()).collect();
    codes.sort();
    codes.dedup();
    [
        label.clone(),
        state.to_owned(),
        status.source.clone(),
        format!("{live}/{}", status.members.len()),
        or_dash(delay.map(|seconds| format!("{seconds:.1}s"))),
        status.max_clock_skew.clone().unwrap_or("off".to_owned()),
        or_dash(clock),
        or_dash(Some(codes.join(" "))),
    ]
}
