//! Name resolution for outgoing connections.
//!
//! Each connection asks the system's resolver, so a changed address is followed at once. While DNS does not answer,
//! the last good addresses are used. An answer that the name does not exist ends that, because another server may get
//! its address. Callers still give TLS the name.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::net::TcpStream;
use tokio::sync::Notify;
use ureq::unversioned::resolver::{DefaultResolver, ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::{DefaultConnector, NextTimeout};

/// How long a lookup is waited for if there are last good addresses. A port probe has 200 ms in all.
const ANSWER_WITHIN: Duration = Duration::from_millis(50);
/// See [`keep_resolved`].
const REFRESH_AFTER: Duration = Duration::from_secs(10);
/// As many as `ureq` takes.
const ADDRESSES_MAX: usize = 16;

/// The latest lookup of each host. Names come only from the configuration and the cluster's members (I14).
static LOOKUPS: Mutex<BTreeMap<String, Arc<Lookup>>> = Mutex::new(BTreeMap::new());

pub async fn connect(address: &str) -> io::Result<TcpStream> {
    let (host, port) = split(address)?;
    connect_to(host, port).await
}

/// Connects to the first of the host's addresses that accepts.
pub async fn connect_to(host: &str, port: u16) -> io::Result<TcpStream> {
    let mut addresses = socket_addresses(host).await?;
    addresses.iter_mut().for_each(|address| address.set_port(port));
    TcpStream::connect(&addresses[..]).await
}

/// The host's addresses, for a driver that connects by itself.
pub async fn resolve(host: &str) -> io::Result<Vec<IpAddr>> {
    Ok(socket_addresses(host).await?.iter().map(SocketAddr::ip).collect())
}

/// Resolves `host:port` in the background, unless that was done lately. Call it regularly for an address that may
/// first be needed during an outage.
pub fn keep_resolved(address: &str) {
    #[cfg(feature = "sim")]
    if turmoil::in_simulation() {
        return;
    }
    if let Ok((host, _)) = split(address)
        && literal(host).is_none()
    {
        Lookup::of(host, REFRESH_AFTER);
    }
}

/// An HTTP client that resolves names here.
pub fn http_agent(config: ureq::config::Config) -> ureq::Agent {
    ureq::Agent::with_parts(config, DefaultConnector::default(), HttpResolver)
}

fn split(address: &str) -> io::Result<(&str, u16)> {
    crate::address::split(address)
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "invalid socket address"))
}

fn literal(host: &str) -> Option<Vec<SocketAddr>> {
    Some(vec![SocketAddr::new(host.parse().ok()?, 0)])
}

async fn socket_addresses(host: &str) -> io::Result<Vec<SocketAddr>> {
    match literal(host) {
        Some(addresses) => Ok(addresses),
        None => Box::pin(Lookup::of(host, Duration::ZERO).wait()).await,
    }
}

/// One call of the system's resolver. It cannot be cancelled, so it has a thread of its own, and callers share it.
struct Lookup {
    began: Instant,
    last_good: Option<Vec<SocketAddr>>,
    answer: Mutex<Option<Result<Vec<SocketAddr>, String>>>,
    wake_tasks: Notify,
    wake_threads: Condvar,
}

impl Lookup {
    /// The lookup that is running or began less than `max_age` ago, or else a new one.
    fn of(host: &str, max_age: Duration) -> Arc<Lookup> {
        let mut all = lock(&LOOKUPS);
        let last = all.get(host);
        if let Some(last) =
            last.filter(|last| last.began.elapsed() < max_age || lock(&last.answer).is_none())
        {
            return last.clone();
        }
        let lookup = Arc::new(Lookup {
            began: Instant::now(),
            last_good: last.and_then(|last| last.addresses().ok()),
            answer: Mutex::default(),
            wake_tasks: Notify::new(),
            wake_threads: Condvar::new(),
        });
        all.insert(host.to_owned(), lookup.clone());
        drop(all);
        let (running, host) = (lookup.clone(), host.to_owned());
        let run = move || running.finish((host, 0).to_socket_addrs().map(Iterator::collect));
        if let Err(error) = std::thread::Builder::new().name("dns".to_owned()).spawn(run) {
            lookup.finish(Err(error));
        }
        lookup
    }

    fn finish(&self, answer: io::Result<Vec<SocketAddr>>) {
        let fall_back = |error| {
            self.last_good.clone().filter(|_| is_temporary(&error)).ok_or(format!("{error}"))
        };
        *lock(&self.answer) = Some(answer.or_else(fall_back));
        self.wake_tasks.notify_waiters();
        self.wake_threads.notify_all();
    }

    fn time_left(&self) -> Duration {
        match self.last_good {
            Some(_) => ANSWER_WITHIN.saturating_sub(self.began.elapsed()),
            None => Duration::MAX,
        }
    }

    fn addresses(&self) -> io::Result<Vec<SocketAddr>> {
        match lock(&self.answer).clone() {
            Some(answer) => answer.map_err(io::Error::other),
            None => self
                .last_good
                .clone()
                .ok_or_else(|| io::Error::new(io::ErrorKind::TimedOut, "DNS does not answer")),
        }
    }

    async fn wait(&self) -> io::Result<Vec<SocketAddr>> {
        let answered = self.wake_tasks.notified();
        if lock(&self.answer).is_none() {
            drop(tokio::time::timeout(self.time_left(), answered).await);
        }
        self.addresses()
    }

    fn wait_blocking(&self, limit: Duration) -> io::Result<Vec<SocketAddr>> {
        let limit = limit.min(self.time_left());
        drop(
            self.wake_threads
                .wait_timeout_while(lock(&self.answer), limit, |answer| answer.is_none()),
        );
        self.addresses()
    }
}

/// Whether DNS could not be asked. The standard library gives `EAI_AGAIN` only as glibc's or musl's text.
fn is_temporary(error: &io::Error) -> bool {
    let texts = ["Temporary failure in name resolution", "Try again"];
    error.raw_os_error().is_some() || texts.iter().any(|text| error.to_string().ends_with(text))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[derive(Debug)]
struct HttpResolver;

impl Resolver for HttpResolver {
    fn resolve(
        &self,
        uri: &ureq::http::Uri,
        _: &ureq::config::Config,
        timeout: NextTimeout,
    ) -> Result<ResolvedSocketAddrs, ureq::Error> {
        let address = uri
            .scheme()
            .zip(uri.authority())
            .and_then(|(scheme, at)| DefaultResolver::host_and_port(scheme, at));
        let address = address.ok_or_else(|| ureq::Error::BadUri(uri.to_string()))?;
        let (host, port) = split(&address)?;
        let found = match literal(host) {
            Some(addresses) => addresses,
            None => Lookup::of(host, Duration::ZERO).wait_blocking(*timeout.after)?,
        };
        let mut all = self.empty();
        for mut address in found.into_iter().take(ADDRESSES_MAX) {
            address.set_port(port);
            all.push(address);
        }
        if all.is_empty() { Err(ureq::Error::HostNotFound) } else { Ok(all) }
    }
}
