//! A header without a token of this cluster stands for everything committed so far (schemas/token.md).
//! These checks are part of other tests, whose clusters they share.

use crate::support::operator::SOON;
use crate::support::{Result, ensure, http, wait};

/// As the released middleware sends it.
pub const HEADER: &str = "a___________________________";
/// The middleware's cookie in the same case.
pub const COOKIE: &str = "none";

/// The only replica, whose agent is at `agent`, lacks a committed write.
pub async fn is_not_served(agent: &str, coordinator: &str, header: &str) -> Result<()> {
    let wait = format!("/v1/wait?after={header}&timeout=50ms");
    let choose = format!("/v1/replica?after={header}");
    let (waited, chosen) =
        tokio::try_join!(http::get(agent, &wait), http::get(coordinator, &choose))?;
    ensure!(waited.0 == 504 && chosen.0 == 503, "{header}: {waited:?} {chosen:?}");
    Ok(())
}

/// That replica can catch up.
pub async fn is_served(agent: &str, coordinator: &str, header: &str) -> Result<()> {
    http::applied(agent, header, std::time::Duration::from_secs(25)).await?;
    let choose = async || http::json(coordinator, &format!("/v1/replica?after={header}")).await;
    wait::until("the coordinator names a replica", SOON, choose).await.map(drop)
}
