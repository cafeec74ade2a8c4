//! The MySQL listener. Limits the number of sessions, and runs each in its own task.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use plimsoll_mysql::protocol::server::pipe::Pipe;
use plimsoll_mysql::protocol::server::table;
use plimsoll_mysql::protocol::server::tls::Tls;
use plimsoll_node::config::RouterConfig;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::error::Error;
use super::login::{LoginAttempt, Refused};
use super::registry::{SessionSlot, Sessions};
use super::release_probe;
use super::session::Session;
use super::session::cancel::announce;
use super::session::client::Client;
use super::shared::Shared;
use crate::fleet::Fleet;

/// Timeout for a client's login, like the servers' `connect_timeout`.
const LOGIN_WITHIN: Duration = Duration::from_secs(10);
/// A greeting needs one query at the source.
const SLOW_GREETING: Duration = Duration::from_secs(1);
/// Concurrent logins. Further clients wait in the kernel's queue, and open sessions are not affected.
const LOGINS: usize = 256;
/// How long sessions may take to end after the stop.
const STOP_WITHIN: Duration = Duration::from_secs(2);

/// The bound listeners, and the state that their sessions share.
pub struct Listener {
    /// At least one.
    listeners: Vec<TcpListener>,
    shared: Arc<Shared>,
}

impl Listener {
    /// Binds `router.listen`, and reads the certificates.
    pub async fn bind(config: RouterConfig, fleet: Fleet) -> anyhow::Result<Listener> {
        let offers_tls = config.self_signed_tls || config.tls.is_some();
        let tls = offers_tls.then(|| Tls::new(config.tls.as_ref())).transpose()?;
        let mut listeners = Vec::new();
        for address in std::iter::once(&config.listen).chain(&config.also_listen) {
            listeners.push(TcpListener::bind(address).await.map_err(|source| {
                plimsoll_node::wire::Error::Bind { address: address.clone(), source }
            })?);
        }
        let shared = Arc::new(Shared::new(config, fleet, tls));
        Ok(Listener { listeners, shared })
    }

    pub fn sessions(&self) -> Arc<Sessions> {
        self.shared.sessions.clone()
    }

    /// The first listener's bound address.
    pub fn address(&self) -> io::Result<SocketAddr> {
        self.listeners[0].local_addr()
    }

    /// Serves clients until `stop`.
    pub async fn serve(mut self, stop: CancellationToken) {
        let tasks = TaskTracker::new();
        tasks.spawn(stop.clone().run_until_cancelled_owned(announce(self.shared.clone())));
        let shared = self.shared.clone();
        let closing = async move { shared.catalogs.close_idle().await };
        tasks.spawn(stop.clone().run_until_cancelled_owned(closing));
        let shared = self.shared.clone();
        let probing = async move { release_probe::run(&shared.connector).await };
        tasks.spawn(stop.clone().run_until_cancelled_owned(probing));
        let logins = Arc::new(Semaphore::new(LOGINS));
        loop {
            let permit = logins.clone().acquire_owned();
            // So that a busy address starves no other.
            self.listeners.rotate_left(1);
            let accepted = async {
                let permit = permit.await;
                (permit, accept(&self.listeners).await)
            };
            let Some((permit, accepted)) = stop.run_until_cancelled(accepted).await else { break };
            let (stream, from) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    self.shared
                        .fleet
                        .login_failed(format!("it cannot accept connections: {error}"));
                    plimsoll_node::descriptors::after_failed_accept(error).await;
                    continue;
                }
            };
            let (shared, stop) = (self.shared.clone(), stop.clone());
            tasks.spawn(async move {
                let served = Box::pin(serve(&shared, stream, from, permit.ok()));
                if let Some(Err(error)) = stop.run_until_cancelled(served).await {
                    tracing::debug!(%from, %error, "a client's connection broke");
                }
            });
        }
        tasks.close();
        // Sessions that remain after the timeout need no orderly shutdown.
        drop(timeout(STOP_WITHIN, tasks.wait()).await);
    }
}

async fn accept(listeners: &[TcpListener]) -> io::Result<(TcpStream, SocketAddr)> {
    std::future::poll_fn(|context| {
        let mut polled = listeners.iter().map(|listener| listener.poll_accept(context));
        polled.find(Poll::is_ready).unwrap_or(Poll::Pending)
    })
    .await
}

async fn serve(
    shared: &Arc<Shared>,
    stream: TcpStream,
    from: SocketAddr,
    login: Option<tokio::sync::OwnedSemaphorePermit>,
) -> io::Result<()> {
    // An answer is one small write that the client is waiting for.
    stream.set_nodelay(true)?;
    let mut pipe = Pipe::new(Box::new(stream));
    let limit = shared.config.connections;
    let Some(slot) = shared.sessions.enter(limit) else {
        pipe.put_packet(0, &Error::Full { limit }.packet_before_greeting());
        return pipe.flush().await;
    };
    let entering = timeout(LOGIN_WITHIN, enter(shared, pipe, from, &slot));
    let Ok(entered) = entering.await else { return Ok(()) };
    let Some(session) = entered? else { return Ok(()) };
    drop(login);
    slot.end.run_until_cancelled(Box::pin(session.run())).await.unwrap_or(Ok(()))
}

/// Logs a client in. `None` if it was refused with an error packet.
async fn enter(
    shared: &Arc<Shared>,
    mut pipe: Pipe,
    from: SocketAddr,
    slot: &SessionSlot<'_>,
) -> io::Result<Option<Session>> {
    let profile = match shared.profile().await {
        Ok(profile) => profile,
        Err(error) => {
            pipe.put_packet(0, &error.packet_before_greeting());
            pipe.flush().await?;
            return Ok(None);
        }
    };
    let (id, from) = (slot.id, from.ip());
    let attempt = LoginAttempt { profile: &profile, shared, id, from };
    let connected = Instant::now();
    let status = profile.greeting_status(&shared.connector, &shared.catalogs).await;
    if connected.elapsed() >= SLOW_GREETING {
        shared.fleet.login_failed("the source takes more than 1 s to answer it".to_owned());
    }
    let authenticated = match attempt.admit(&mut pipe, status).await {
        Ok(authenticated) => authenticated,
        Err(Refused::Gone(error)) => return Err(error),
        Err(Refused::WithError(sequence, error)) => {
            tracing::info!(%from, error = %error, "a client's login was rejected");
            pipe.put_packet(sequence, &error.packet());
            pipe.flush().await?;
            return Ok(None);
        }
    };
    shared.sessions.is(id, &authenticated.user.name);
    let sequence = authenticated.sequence.wrapping_add(1);
    let (message, compression) = (authenticated.message.clone(), authenticated.compression);
    let facts = profile.facts(&authenticated.login_options);
    let client = Client::new(pipe, slot, from, authenticated, shared.fleet.clone());
    let mut session = Session::new(shared.clone(), client, facts, profile.status);
    let reply = match session.begin(connected.elapsed()).await {
        Ok(()) => table::logged_in(session.status, &message, &session.client.login_options),
        Err(error) => error.packet(),
    };
    let refused = reply.first() != Some(&0);
    session.client.pipe.put_packet(sequence, &reply);
    session.client.pipe.flush().await?;
    session.client.pipe.compress(compression);
    Ok((!refused).then_some(session))
}
