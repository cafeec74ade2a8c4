//! Reads the token from each request, and adds the newest one to the response.

use std::pin::Pin;
use std::task::{Context, Poll};

use http::header::SET_COOKIE;
use http::{HeaderValue, Request, Response};
use tower_layer::Layer;
use tower_service::Service;

use crate::timestamp::{COOKIE_PREFIX, Timestamp};

/// The middleware: `router.layer(TimestampLayer)`.
#[derive(Debug, Clone, Copy)]
pub struct TimestampLayer;

impl<S> Layer<S> for TimestampLayer {
    type Service = TimestampService<S>;

    fn layer(&self, inner: S) -> TimestampService<S> {
        TimestampService(inner)
    }
}

/// A service inside a [`TimestampLayer`].
#[derive(Debug, Clone)]
pub struct TimestampService<S>(S);

impl<S, In, Out> Service<Request<In>> for TimestampService<S>
where
    S: Service<Request<In>, Response = Response<Out>>,
    S::Future: Send + 'static,
{
    type Response = Response<Out>;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Out>, S::Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<In>) -> Self::Future {
        let timestamp = Timestamp::of_request(request.headers());
        let received = timestamp.newest();
        request.extensions_mut().insert(timestamp.clone());
        let response = self.0.call(request);
        Box::pin(async move {
            let mut response = response.await?;
            timestamp.send(response.headers_mut());
            // Only if it changed, so that a slow read does not overwrite the cookie of a later write.
            if let Some(token) = timestamp.newest().filter(|token| received.as_ref() != Some(token))
                && let Ok(cookie) = HeaderValue::try_from(format!(
                    "{COOKIE_PREFIX}{token}; Path=/; HttpOnly; SameSite=Lax"
                ))
            {
                response.headers_mut().append(SET_COOKIE, cookie);
            }
            Ok(response)
        })
    }
}
