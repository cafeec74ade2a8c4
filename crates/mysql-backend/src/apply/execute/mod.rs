//! Runs the steps at the server.

pub mod barrier;
pub mod batch;
pub mod connections;
pub mod early;
pub mod parallel;
pub mod runs;
pub mod engines;
pub mod large;
pub mod large_packets;
pub mod logged_packets;
pub mod nontransactional;
pub mod pipeline;
pub mod prefetch;
pub mod preparation;
pub mod prepared_xa;
pub mod progress;
pub mod replay;
pub mod sender;
pub mod sequences;
pub mod slices;
pub mod temporary;
pub mod temporary_session;
pub mod worker;
