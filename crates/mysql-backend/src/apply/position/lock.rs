//! The named lock that keeps a second applier away from a server.

/// Held by the session that applies. A session that was lost holds it until its last statement has
/// ended at the server: only then can the checkpoint and the catalog be believed.
pub(crate) const LOCK: &str = "SELECT GET_LOCK('plimsoll.applier', 0)";
/// The same, for whoever has just ended the applier.
pub(crate) const LOCK_SOON: &str = "SELECT GET_LOCK('plimsoll.applier', 20)";
/// "0" while a session holds it.
pub const APPLIER_IS_FREE: &str = "SELECT IS_FREE_LOCK('plimsoll.applier')";
