//! Serves the status routes at `router.http`.

use std::time::Duration;

use axum::Router;
use plimsoll_node::explain::Code;
use plimsoll_node::http::{BoundedListener, HttpAuth};
use plimsoll_node::openapi::{Document, Routes};
use plimsoll_node::wire;
use tokio_util::sync::CancellationToken;

/// The port at `router.http`.
pub struct Port {
    listener: BoundedListener,
    http_auth: HttpAuth,
}

impl Port {
    /// Binds `router.http`.
    pub async fn bind(address: &str, http_auth: HttpAuth) -> Result<Port, wire::Error> {
        match BoundedListener::bind(address, http_auth.clone()).await {
            Ok(listener) => Ok(Port { listener, http_auth }),
            Err(source) => Err(wire::Error::Bind { address: address.to_owned(), source }),
        }
    }

    /// Answers `/healthz` and `routes` until `stop`.
    pub async fn serve(self, routes: Router, stop: CancellationToken) {
        /// How long requests in progress may take when the router stops.
        const GRACE: Duration = Duration::from_secs(2);
        let routes =
            routes.merge(Routes::collect(&mut Document::new("router"), |api| api.health()));
        let routes = plimsoll_node::http::refuse_unknown_input(routes, &crate::query::describe());
        let served = plimsoll_node::http::serve(self.listener, self.http_auth, routes, GRACE, stop);
        if let Err(error) = served.await {
            tracing::error!(code = %Code::ACCEPT_FAILED, error = %error, "the HTTP server has stopped");
        }
    }
}
