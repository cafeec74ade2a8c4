//! What logged SQL text is and does. Pure.

pub mod context;
pub mod statement;
pub mod subject;
