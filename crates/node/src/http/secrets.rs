//! The handler of `POST /v1/secrets`. It passes the step to the task that reloads this process's secrets.

use axum::body::Bytes;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use tokio::sync::oneshot;

use super::{HttpAuth, refuse};
use crate::explain::{Code, Coded};
use crate::rotation::{Reply, Request};

pub(crate) async fn change_secret(
    Extension(http_auth): Extension<HttpAuth>,
    body: Bytes,
) -> Response {
    let (status, Coded { code, text }) = match serde_json::from_slice(&body) {
        Ok(request) => match run(&http_auth, request).await {
            Ok(reply) => return Json(reply).into_response(),
            Err(refusal) => (StatusCode::CONFLICT, refusal),
        },
        Err(error) => {
            let text = format!("invalid request body: {error}");
            (StatusCode::BAD_REQUEST, Coded::new(Code::HTTP_REQUEST, text))
        }
    };
    refuse(status, code, text)
}

async fn run(http_auth: &HttpAuth, request: Request) -> Result<Reply, Coded> {
    let (answer, reply) = oneshot::channel();
    let done = async {
        http_auth.1.get()?.send((request, answer)).await.ok()?;
        reply.await.ok()
    };
    let why = "this process is starting or stopping, or has no configuration file";
    done.await.unwrap_or_else(|| Err(Coded::new(Code::ROTATION, why)))
}
