//! What the router keeps of prepared statements. `session::prepared` handles their commands. [pure]

pub mod parameters;
pub(super) mod parse_context;
pub mod statements;
