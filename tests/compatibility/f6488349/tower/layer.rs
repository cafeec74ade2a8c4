//! Reads the token from each request, and adds the newest one to the response.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use http::{Request, Response};
use tower_layer::Layer;
use tower_service::Service;

use super::options::Options;
use super::timestamp::Timestamp;

/// The middleware: `router.layer(TimestampLayer)`.
#[derive(Debug, Clone, Copy)]
pub struct TimestampLayer;

impl<S> Layer<S> for TimestampLayer {
    type Service = TimestampService<S>;

    fn layer(&self, inner: S) -> TimestampService<S> {
        Options::default().layer(inner)
    }
}

impl<S> Layer<S> for Options {
    type Service = TimestampService<S>;

    fn layer(&self, inner: S) -> TimestampService<S> {
        TimestampService(inner, Arc::new(self.clone()))
    }
}

/// A service inside a [`TimestampLayer`].
#[derive(Debug, Clone)]
pub struct TimestampService<S>(S, Arc<Options>);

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
        let options = self.1.clone();
        let timestamp = Timestamp::of_request(request.method(), request.headers(), &options);
        request.extensions_mut().insert(timestamp.clone());
        let response = self.0.call(request);
        Box::pin(async move {
            let mut response = response.await?;
            timestamp.respond(response.headers_mut(), &options);
            Ok(response)
        })
    }
}
