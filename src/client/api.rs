//! The subcommands' client for a coordinator's HTTP API.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use anyhow::Context;
use serde::de::DeserializeOwned;

use super::discovery::Discovery;
use crate::explain::{Code, Coded};
use crate::http::Refusal;
use crate::http::{Answer, Client, Credentials};
use crate::terminal::output::note;

/// The timeout of one request, including connecting.
const WITHIN: Duration = Duration::from_secs(5);
/// For the coordinators to agree on a new leader.
const ELECTION: Duration = Duration::from_secs(10);
const ELECTION_POLL: Duration = Duration::from_millis(200);

/// Requests that set a state, so that one whose outcome is unknown can be repeated.
const REPEATABLE: [&str; 6] = [
    "/v1/pause",
    "/v1/resume",
    "/v1/protect/",
    "/v1/durability/",
    "/v1/max-clock-skew",
    "/v1/upgrade/finalize",
];

/// Which coordinator to ask, and what to show it.
#[derive(Debug, Clone, clap::Args)]
pub struct CoordinatorAddress {
    /// HTTP address of a coordinator. Default: found through the configuration file.
    #[arg(long = "coordinator", value_name = "HOST:PORT", help_heading = "Connection options")]
    address: Option<String>,
    #[command(flatten)]
    pub(crate) credentials: Credentials,
}

impl CoordinatorAddress {
    /// As with `--config`.
    pub(crate) fn of(config: &std::path::Path) -> CoordinatorAddress {
        CoordinatorAddress { address: None, credentials: Credentials::of(config) }
    }
}

/// A client of the cluster's coordinator.
pub(crate) struct Api {
    /// `--coordinator`.
    named: Option<String>,
    /// Otherwise the discovered address. Dropped when it stops answering, so that a command that
    /// polls moves on to the next leader.
    found: RefCell<Option<String>>,
    /// Set until the user has been told which cluster the default configuration file selected.
    unannounced: Cell<bool>,
    pub discovery: Discovery,
    client: Client,
}

impl Api {
    /// `/v1/status`.
    pub(crate) fn status(&self) -> anyhow::Result<plimsoll_coordinator::Status> {
        self.get_json("/v1/status")
    }

    pub(crate) fn new(coordinator: CoordinatorAddress) -> anyhow::Result<Api> {
        let CoordinatorAddress { address, credentials } = coordinator;
        Api::with(Discovery::new(&credentials, "--coordinator", address.as_slice())?, address)
    }

    /// Asks the coordinator at `named`, or else the one that `discovery` finds.
    pub(crate) fn with(discovery: Discovery, named: Option<String>) -> anyhow::Result<Api> {
        if named.is_none() {
            discovery.require_coordinator()?;
        }
        let client = discovery.client(WITHIN)?;
        let unannounced = Cell::new(named.is_none() && discovery.chosen_file().is_none());
        Ok(Api { named, found: RefCell::default(), unannounced, discovery, client })
    }

    /// "the coordinator", with its address if that is known.
    pub(crate) fn name(&self) -> String {
        match self.address() {
            Some(address) => format!("the coordinator at {address}"),
            None => "the coordinator".to_owned(),
        }
    }

    /// The command that shows the status of the same cluster.
    pub(crate) fn status_command(&self) -> String {
        let address = self.named.iter().map(|address| format!(" --coordinator {address}"));
        let file = self.discovery.chosen_file().map(|file| format!(" --config {}", file.display()));
        format!("plimsoll status{}", address.chain(file).collect::<String>())
    }

    pub(crate) fn address(&self) -> Option<String> {
        self.named.clone().or_else(|| self.found.borrow().clone())
    }

    /// The body of a 2xx answer.
    pub(crate) fn get(&self, path: &str) -> anyhow::Result<String> {
        self.ask(true, |at| self.client.get(at, path))
    }

    /// As [`Api::get`], decoded.
    pub(crate) fn get_json<T: DeserializeOwned>(&self, path: &str) -> anyhow::Result<T> {
        self.decode(&self.get(path)?)
    }

    /// Posts nothing to `path` and decodes the 2xx answer.
    pub(crate) fn post_json<T: DeserializeOwned>(&self, path: &str) -> anyhow::Result<T> {
        let is_repeatable = REPEATABLE.iter().any(|route| path.starts_with(route));
        self.decode(&self.ask(is_repeatable, |at| {
            if self.unannounced.take() {
                note(format!("using the coordinator at {at}, from {}", self.discovery.file_name()));
            }
            self.client.post(at, path, None::<&()>)
        })?)
    }

    /// The one at the address, or the one that it names.
    fn ask(
        &self,
        is_repeatable: bool,
        ask: impl Fn(&str) -> Result<Answer, plimsoll_node::Error>,
    ) -> anyhow::Result<String> {
        let address = match self.address() {
            Some(address) => address,
            None => {
                self.found.borrow_mut().insert(self.discovery.coordinator(&self.client)?).clone()
            }
        };
        // A standby has done nothing, so any request can be repeated. A leader that hands over may have done it.
        let passes = |code| code == Code::STANDING_BY || is_repeatable && code == Code::STOPPING;
        let standby_refusal = |answer: &Result<Answer, _>| {
            let text = &answer.as_ref().ok().filter(|answer| answer.status == 503)?.text;
            serde_json::from_str::<Refusal>(text).ok().filter(|it| passes(it.code))
        };
        let until = Instant::now() + ELECTION;
        loop {
            let mut answer = ask(&address);
            // A standby may still name a leader that has just stopped.
            if let Some(leader) = standby_refusal(&answer).and_then(|refusal| refusal.leader)
                && self.client.get(&leader, "/healthz").is_ok()
            {
                answer = ask(&leader);
            }
            if standby_refusal(&answer).is_none() || Instant::now() >= until {
                return self.body(answer);
            }
            std::thread::sleep(ELECTION_POLL);
        }
    }

    fn body(&self, answer: Result<Answer, plimsoll_node::Error>) -> anyhow::Result<String> {
        let unreachable = || {
            let text = format!(
                "cannot reach {} (check that it is running, and that this is its coordinator.http address; \
                 for HTTPS, `plimsoll config ca` prints the CA)",
                self.name()
            );
            self.found.take();
            Coded::new(Code::COORDINATOR_UNREACHABLE, text)
        };
        let Answer { status, text } = answer.with_context(unreachable)?;
        if !(200..300).contains(&status) {
            return Err(match serde_json::from_str::<Refusal>(&text) {
                Ok(Refusal { error, code, .. }) => {
                    Coded::new(code, format!("the coordinator refused the request: {error}"))
                }
                Err(_) => self.no_answer(&format!("HTTP status {status}")),
            }
            .into());
        }
        Ok(text)
    }

    fn decode<T: DeserializeOwned>(&self, text: &str) -> anyhow::Result<T> {
        serde_json::from_str(text).with_context(|| self.no_answer("unknown JSON"))
    }

    fn no_answer(&self, what: &str) -> Coded {
        let text = format!(
            "unexpected response ({what}) from {}; check that this is its coordinator.http address",
            self.name()
        );
        Coded::new(Code::NOT_A_COORDINATOR, text)
    }
}
