//! Secrets and certificates, read again at SIGHUP while the process runs.
//!
//! In: the configuration, loaded anew at each signal ([`Renewals`]). Out: the doors of the process
//! (handshakes, HTTP) with the new secrets, tokens and certificates. All are taken over, or none and an
//! ERROR says why; connections that are there live on. `cluster.encryption` is applied too. Other keys
//! of the file need a restart.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use crate::Error;
use crate::certificate::{CertificateStatus, Expiry};
use crate::cluster::causes;
use crate::config::Config;
use crate::explain::{Code, Coded};
use crate::http::HttpAuth;
use crate::rotation::{self, Editor, Reply, Request};
use crate::wire::Identity;

/// The newest configuration that was read after the start.
#[derive(Debug, Clone)]
pub struct Renewals(watch::Receiver<Option<Arc<Config>>>, Option<(PathBuf, Editor)>);

/// Where such a configuration is put.
pub type Renewer = watch::Sender<Option<Arc<Config>>>;

impl Renewals {
    /// Both ends.
    pub fn channel() -> (Renewer, Renewals) {
        let (renewer, renewals) = watch::channel(None);
        (renewer, Renewals(renewals, None))
    }

    /// Also serves [`rotation`] requests, for the configuration in `file`.
    pub fn with_editor(self, file: PathBuf, editor: Editor) -> Renewals {
        Renewals(self.0, Some((file, editor)))
    }

    /// Never any: for tests, and for roles in another's process.
    pub fn never() -> Renewals {
        Renewals::channel().1
    }
}

/// What of a process can be renewed. Cheap to clone.
#[derive(Clone)]
pub struct ProcessCredentials {
    /// Towards the cluster's processes.
    pub identity: Identity,
    /// Of its HTTP port; a timestamp server has none.
    pub http: Option<HttpAuth>,
}

impl ProcessCredentials {
    /// Renews at each new configuration, until `stop`.
    pub async fn follow(self, mut renewals: Renewals, stop: CancellationToken) {
        self.tell_expiries();
        let (jobs, mut requests) = mpsc::channel(1);
        if let Some(http_auth) = self.http.as_ref().filter(|_| renewals.1.is_some()) {
            http_auth.1.get_or_init(|| jobs);
        }
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                Ok(()) = renewals.0.changed() => {
                    let config = renewals.0.borrow_and_update().clone();
                    if let Some(Err(error)) = config.map(|config| self.renew(&config)) {
                        tracing::error!(
                            code = %Code::NOT_RENEWED,
                            error = causes(&error),
                            "secrets and certificates not renewed; the previous settings stay active"
                        );
                    }
                }
                Some((request, answer)) = requests.recv() => {
                    let Some((file, editor)) = renewals.1.clone() else { continue };
                    let Some(reply) = stop.run_until_cancelled(self.edit(file, editor, request)).await else { return };
                    drop(answer.send(reply));
                }
            }
        }
    }

    /// Returns when the process uses the edited files.
    async fn edit(&self, file: PathBuf, editor: Editor, request: Request) -> Result<Reply, Coded> {
        let failed = |error: &dyn std::error::Error| Coded::new(Code::ROTATION, causes(error));
        let edit = move || {
            let reply = editor(&file, &request)?;
            let is_changed = request.step != rotation::Step::Check && reply.invitation.is_none();
            let config = is_changed.then(|| Config::load(&file)).transpose();
            Ok((reply, config.map_err(|error| failed(&error))?))
        };
        let (reply, config) =
            tokio::task::spawn_blocking(edit).await.unwrap_or_else(|error| Err(failed(&error)))?;
        config.iter().try_for_each(|config| self.renew(config)).map_err(|error| failed(&error))?;
        Ok(reply)
    }

    /// All, or nothing.
    fn renew(&self, config: &Config) -> Result<(), Error> {
        let keys = self.identity.prepare(&config.cluster)?;
        if let (Some(http_auth), Some(access)) = (&self.http, &config.http) {
            http_auth.put(http_auth.reload(access)?);
        }
        self.identity.put(keys);
        self.identity.set_encryption(config.encryption);
        tracing::info!(encryption = ?config.encryption, "secrets and certificates renewed");
        self.tell_expiries();
        Ok(())
    }

    fn expiries(&self) -> Vec<Expiry> {
        let mut all = self.identity.expiries();
        all.extend(self.http.iter().flat_map(HttpAuth::expiries));
        all
    }

    fn tell_expiries(&self) {
        for Coded { code, text } in self.warnings() {
            tracing::warn!(%code, text, "a certificate expires soon");
        }
    }

    /// For status: until when which certificate is good.
    pub fn certificates(&self) -> Vec<CertificateStatus> {
        self.expiries().iter().map(|expiry| expiry.status(SystemTime::now())).collect()
    }

    /// For alarms: those that end soon, or have.
    pub fn warnings(&self) -> Vec<Coded> {
        self.expiries().iter().filter_map(|expiry| expiry.warning(SystemTime::now())).collect()
    }
}
