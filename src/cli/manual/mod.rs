//! Help texts, error pages, completions and the generated reference.

pub(crate) mod completions;
pub(crate) mod explain;
pub(crate) mod help;
pub(crate) mod man;
pub(crate) mod reference;
