//! Recognizes the errors with which a server rejects a statement that another server may accept. [pure]

use plimsoll_mysql::protocol::server::relay::Stop;

/// Why a server has not run a statement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rejection {
    /// `read_only` or `super_read_only` is on.
    ReadOnlyServer,
    /// The transaction or the session is read-only.
    ReadOnlyTransaction,
    /// The storage engine is read-only, as with `innodb_read_only`.
    ReadOnlyEngine,
    /// Another option of the server forbids it, such as `secure_file_priv`.
    OtherOption,
    /// A replica may not have the database yet.
    UnknownDatabase,
}

impl Rejection {
    /// From a server's error number and message.
    pub fn of(number: u16, message: &[u8]) -> Option<Rejection> {
        // Only the option's name is the same under every `lc_messages`.
        const OPTION: &[u8] = b"-read-only";
        Some(match number {
            1049 => Rejection::UnknownDatabase,
            1290 if message.windows(OPTION.len()).any(|part| part == OPTION) => {
                Rejection::ReadOnlyServer
            }
            1290 => Rejection::OtherOption,
            1792 => Rejection::ReadOnlyTransaction,
            1836 => Rejection::ReadOnlyEngine,
            _ => return None,
        })
    }

    /// From an error packet.
    pub fn of_packet(error: &Stop) -> Option<Rejection> {
        Rejection::of(error.error_number(), &error.packet)
    }

    /// Whether the statement was rejected because it writes.
    pub fn is_read_only(self) -> bool {
        !matches!(self, Rejection::OtherOption | Rejection::UnknownDatabase)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_only_is_told_from_other_options_in_any_language() {
        for (message, expected) in [
            ("The MariaDB server is running with the --read-only=ON option", true),
            ("Der MySQL-Server läuft mit der Option --super-read-only", true),
            ("The MySQL server is running with the --secure-file-priv option", false),
        ] {
            let rejection = Rejection::of(1290, message.as_bytes());
            assert_eq!(rejection.map(Rejection::is_read_only), Some(expected), "{message}");
        }
        assert_eq!(Rejection::of(1062, b"Duplicate entry '--read-only'"), None);
    }
}
