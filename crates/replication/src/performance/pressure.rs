//! How busy a machine is, from what Linux says in `/proc`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Percentage of the last ten seconds in which a task was stalled waiting for a resource.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Pressure {
    /// Stalled on CPU.
    pub cpu: u8,
    /// Stalled on disk I/O. `null` if the kernel has no `/proc/pressure`; `cpu` then comes from the load.
    pub disk: Option<u8>,
}

/// From the kernel's pressure stall percentages, or without them from the load average. `None` if neither is known.
pub fn pressure(
    cpu: Option<f32>,
    disk: Option<f32>,
    load: Option<f32>,
    processors: usize,
) -> Option<Pressure> {
    if let Some(cpu) = cpu {
        return Some(Pressure { cpu: percent(cpu), disk: disk.map(percent) });
    }
    let waiting = load? - processors.max(1) as f32;
    Some(Pressure { cpu: percent(waiting / load? * 100.0), disk: None })
}

/// NaN gives 0.
fn percent(share: f32) -> u8 {
    share.clamp(0.0, 100.0).round() as u8
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pressure_where_the_kernel_tells_it_else_load() {
        for (cpu, disk, load, expected) in [
            (Some(45.45), Some(0.39), Some(6.0), Some((45, Some(0)))),
            (Some(45.45), None, Some(6.0), Some((45, None))),
            (None, None, Some(6.0), Some((67, None))),
            (None, Some(0.39), Some(0.0), Some((0, None))),
            (None, None, Some(1.5), Some((0, None))),
            (Some(f32::NAN), None, None, Some((0, None))),
            (Some(f32::INFINITY), None, None, Some((100, None))),
            (None, None, None, None),
        ] {
            let found = pressure(cpu, disk, load, 2);
            assert_eq!(found.map(|found| (found.cpu, found.disk)), expected, "{cpu:?} {load:?}");
        }
    }
}
