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

/// From `/proc/pressure/cpu`, `/proc/pressure/io`, and where there are none `/proc/loadavg`, on a machine with so
/// many processors. `None`: nothing is known.
pub fn pressure(
    cpu: Option<&str>,
    disk: Option<&str>,
    load: Option<&str>,
    processors: usize,
) -> Option<Pressure> {
    if let Some(cpu) = cpu.and_then(some) {
        return Some(Pressure { cpu, disk: disk.and_then(some) });
    }
    let load: f64 = load?.split_whitespace().next()?.parse().ok()?;
    #[expect(clippy::cast_precision_loss, reason = "no machine has so many")]
    let processors = processors.max(1) as f64;
    // Of so many that want to run, so many wait.
    Some(Pressure { cpu: percent((load - processors) / load * 100.0), disk: None })
}

/// `some avg10=45.45 avg60=…`, the first line.
fn some(text: &str) -> Option<u8> {
    let line = text.lines().find_map(|line| line.strip_prefix("some "))?;
    let share = line.split_whitespace().find_map(|field| field.strip_prefix("avg10="))?;
    share.parse().ok().map(percent)
}

/// What is no number is none.
fn percent(share: f64) -> u8 {
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "clamped; NaN is 0"
    )]
    let percent = share.clamp(0.0, 100.0).round() as u8;
    percent
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pressure_where_the_kernel_tells_it_else_load() {
        let psi = "some avg10=45.45 avg60=28.28 avg300=30.29 total=1\nfull avg10=9.00 avg60=0.00\n";
        let io = "some avg10=0.39 avg60=3.85 avg300=9.57 total=2\nfull avg10=0.02\n";
        let load = Some("6.00 3.14 4.70 4/162 4130\n");
        for (cpu, disk, load, expected) in [
            (Some(psi), Some(io), load, Some((45, Some(0)))),
            (Some(psi), None, load, Some((45, None))),
            (None, None, load, Some((67, None))),
            (None, Some(io), Some("0.00 0.00"), Some((0, None))),
            (None, None, Some("1.5"), Some((0, None))),
            (Some("some avg10=nan"), None, None, Some((0, None))),
            (Some("some avg10=1e999"), None, None, Some((100, None))),
            (Some("avg10=3"), None, Some("x"), None),
            (None, None, None, None),
        ] {
            let found = pressure(cpu, disk, load, 2);
            assert_eq!(found.map(|found| (found.cpu, found.disk)), expected, "{cpu:?} {load:?}");
        }
    }
}
