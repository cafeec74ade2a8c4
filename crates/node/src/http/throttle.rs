//! The query of `/v1/throttle`, for agents and coordinators.

use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;

use crate::config::duration;

/// gh-ost's own default, `--max-lag-millis`.
const DEFAULT: Duration = Duration::from_millis(1500);

/// `?max_lag=1s`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MaxLag {
    max_lag: Option<String>,
}

impl MaxLag {
    /// The requested lag limit, or 1.5 s. The error describes the expected format.
    pub fn parse(&self) -> Result<Duration, String> {
        self.max_lag.as_deref().map_or(Ok(DEFAULT), duration)
    }
}
