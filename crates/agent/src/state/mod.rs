//! State that the agent's parts share. HTTP and the reports to the coordinator show it.

mod acknowledged;
mod alarm;
mod applied;
mod attachment;
pub(crate) mod binlog_file;
mod catch_up;
mod eligibility;
mod lag;
mod measured;
mod mode;
mod phase;
mod readers;
mod router_pause;
mod shared;
mod status;

pub(crate) use acknowledged::{AckState, FRESH_FOR, Released};
pub(crate) use alarm::Topic;
pub(crate) use applied::AppliedWatch;
pub(crate) use attachment::{Attachment, AttachmentState, KeptOff};
pub(crate) use binlog_file::CurrentFile;
pub(crate) use catch_up::CatchUp;
pub(crate) use eligibility::Decision;
pub(crate) use lag::Committed;
pub(crate) use measured::Measured;
pub(crate) use mode::Mode;
pub(crate) use phase::Phase;
pub(crate) use readers::Readers;
pub(crate) use router_pause::PausedRouter;
pub(crate) use shared::Shared;
pub(crate) use status::{AgentState, ProtectionState};
