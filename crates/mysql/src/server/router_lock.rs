//! The user-level locks that mark a router's connection to the source, and name its session.
//!
//! Servers cannot list the locks of a thread, so there is one for each byte of the session's id. The locks end with the
//! thread, and so never outlive a restart.

/// The name of the lock for the byte at `index`.
pub fn id_byte(thread: u32, index: usize, value: u8) -> String {
    format!("plimsoll.{thread}.{index}.{value}")
}

/// An expression for one more than that byte, or 0 without a lock.
pub fn read_id_byte(thread: u32, index: usize) -> String {
    let holder = |value| format!(",IS_USED_LOCK('{}')", id_byte(thread, index, value));
    format!("FIELD({thread}{})", (0..=u8::MAX).map(holder).collect::<String>())
}
