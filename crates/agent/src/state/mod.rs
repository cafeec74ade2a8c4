//! State that the agent's parts share. HTTP and the reports to the coordinator show it.

pub(crate) mod shared;
