//! Runs `plimsoll playground` as a child process, for the tests, the demo and the benchmarks.

mod playground;
mod process;
pub mod ready;
pub mod wait;

pub use playground::Playground;
pub use process::{Signal, children, end_with_this_thread, exists, send, send_to_postgres};
