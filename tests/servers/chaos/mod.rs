//! An aging cluster, and directed network faults. Random faults and operator actions are in `tests/faults/`.

mod dns;
mod former_source;
mod router_cut_off;
mod source_cut_off;
mod aging;

use std::time::Duration;

/// A run's longest, in full size on a slow machine.
const WITHIN: Duration = Duration::from_secs(4 * 60 * 60);
/// Writes must go on within this, and everybody must be back.
const SOON: Duration = Duration::from_secs(90);
