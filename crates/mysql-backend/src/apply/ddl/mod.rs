//! What a native applier thread gets from the server, done for an ordinary session: the invoker, any default
//! database, and exemptions from checks. `barrier` puts the parts together.

pub(crate) mod charset;
pub(crate) mod default_database;
pub(crate) mod first_release;
mod grant_tables;
pub(crate) mod grants;
mod in_force;
pub(crate) mod outcome;
pub(crate) mod overrides;
pub(crate) mod own_schema;
pub(crate) mod rewrite;
mod role_mappings;
pub(crate) mod scope;
pub(crate) mod single_statement;
