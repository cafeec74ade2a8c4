//! What logged SQL text is and does. Pure.

pub mod context;
pub mod effect;
#[doc(hidden)]
pub mod statement;
pub mod subject;
