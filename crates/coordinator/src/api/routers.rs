//! A router's connection to the leader: views out, reports in.

use std::net::SocketAddr;

use plimsoll_node::wire::Connection;
use plimsoll_replication::report::{
    MAX_BODY, RELAY, ROUTER_PORTS, Relay, RouterPorts, VIEW, ViewMessage,
};
use tokio::time::{Instant, MissedTickBehavior};

use super::{SILENCE, VIEW_EVERY, over};
use crate::leader::term::Term;
use crate::observed::cluster::Observed;
use crate::status::health;

/// Returns why the connection has ended.
pub(super) async fn serve(connection: Connection, term: &Term) -> String {
    let mut peer = connection.peer().address;
    // Subcommands connect in this role too, under another name.
    if connection.peer().name == "router" {
        term.reports.lock().routers.report(peer, RouterPorts::default(), Instant::now());
    }
    let why = exchange(connection, term, &mut peer).await;
    term.reports.lock().routers.disconnected(peer);
    why.unwrap_or_else(|error| error.to_string())
}

async fn exchange(
    connection: Connection,
    term: &Term,
    peer: &mut SocketAddr,
) -> Result<String, plimsoll_node::wire::Error> {
    let (sender, receiver) = connection.split();
    let (mut sender, mut receiver) = (sender.with_deadline(SILENCE), receiver.with_limit(MAX_BODY));
    let (mut views, mut heartbeat) = (term.core.watch(), tokio::time::interval(VIEW_EVERY));
    heartbeat.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // `None` for a router that does not answer each view.
    let mut last_seen: Option<Instant> = None;
    while last_seen.is_none_or(|at| at.elapsed() < SILENCE) {
        let received = tokio::select! {
            message = receiver.next() => Some(message?),
            Ok(()) = views.changed() => None,
            _ = heartbeat.tick() => None,
        };
        match received {
            Some(Some(message)) if message.kind == ROUTER_PORTS => {
                let ports: RouterPorts = message.json()?;
                let stops = last_seen.is_some() && !ports.in_service;
                last_seen = ports.in_service.then(Instant::now);
                term.reports.lock().routers.report(*peer, ports, Instant::now());
                if stops {
                    return Ok("it is stopping".to_owned());
                }
            }
            Some(Some(message)) if message.kind == RELAY => {
                term.reports.lock().routers.disconnected(*peer);
                *peer = message.json::<Relay>()?.peer.unwrap_or(*peer);
            }
            Some(Some(message)) => return Ok(format!("message of unknown kind {}", message.kind)),
            Some(None) => return Ok("closed".to_owned()),
            None if !term.lease_deadline.holds() => return Ok(over()),
            None => {
                let snapshot = views.borrow_and_update().clone();
                let body = ViewMessage {
                    coordinator_http: Some(term.http.clone()),
                    lists_routers: true,
                    source_works: health::at_source(Observed::now(&snapshot, &term.reports.lock()))
                        .can_commit,
                    ..ViewMessage::new(snapshot.view.clone(), snapshot.controls.clone())
                };
                sender.send_json(VIEW, &body).await?;
            }
        }
    }
    Ok(format!("no message received for {} s", SILENCE.as_secs()))
}
