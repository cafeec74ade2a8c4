//! Secrets and certificates, read again at SIGHUP while the process runs.
//!
//! In: the configuration, reloaded at each signal ([`Renewals`]). Out: new secrets, tokens and certificates for the
//! process's handshakes and HTTP port. Either all are applied, or none and an ERROR line gives the reason. Open
//! connections are kept. `cluster.encryption` is applied too. Other keys of the file need a restart.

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

/// Publishes a reloaded configuration.
pub type Renewer = watch::Sender<Option<Arc<Config>>>;

impl Renewals {
    pub fn channel() -> (Renewer, Renewals) {
        let (renewer, renewals) = watch::channel(None);
        (renewer, Renewals(renewals, None))
    }

    /// Also serves [`rotation`] requests, for the configuration in `file`.
    pub fn with_editor(self, file: PathBuf, editor: Editor) -> Renewals {
        Renewals(self.0, Some((file, editor)))
    }

    /// A channel without renewals, for tests and for roles embedded in another process.
    pub fn never() -> Renewals {
        Renewals::channel().1
    }
}

/// A process's renewable credentials. Cheap to clone.
#[derive(Clone)]
pub struct ProcessCredentials {
    /// For connections between the cluster's processes.
    pub identity: Identity,
    /// For the HTTP port. A timestamp server has none.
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

    /// Applies all new credentials, or none.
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

    /// The expiry of each certificate, for status output.
    pub fn certificates(&self) -> Vec<CertificateStatus> {
        self.expiries().iter().map(|expiry| expiry.status(SystemTime::now())).collect()
    }

    /// Warnings for certificates that have expired or expire soon.
    pub fn warnings(&self) -> Vec<Coded> {
        self.expiries().iter().filter_map(|expiry| expiry.warning(SystemTime::now())).collect()
    }
}
