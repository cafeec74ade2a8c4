//! Switches semi-sync on and off at the source, and checks that only our ACK releases a COMMIT (I3, I18).

pub(crate) mod guard;
pub(crate) mod protection;
pub(crate) mod rollover;
pub(crate) mod switch;
