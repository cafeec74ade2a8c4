//! A change as a destination with keys takes it.

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Message {
    pub database: String,
    pub table: String,
    /// `None` if the table has no key.
    pub key: Option<Vec<u8>>,
    /// `None` is a tombstone.
    pub value: Option<Vec<u8>>,
}
