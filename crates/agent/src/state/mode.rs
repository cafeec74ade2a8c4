//! Whether the source's COMMITs are meant to wait for the quorum.

use plimsoll_node::cluster::MemberName;
use plimsoll_replication::report::Controls;

use super::attachment::Attachment;

/// What the operator wants of this source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    /// COMMITs wait for the quorum.
    Protect,
    /// They never wait: `plimsoll protect off`, or `plimsoll release`.
    Observe,
    /// `plimsoll attach` or `detach` is under way, and switches protection itself.
    Migrating,
}

impl Mode {
    /// Of the source `name`, whose server has the release mark `mark`.
    pub fn of(
        name: &MemberName,
        controls: &Controls,
        mark: Option<String>,
        attachment: Attachment,
    ) -> Mode {
        // An order for a successor must not release the COMMITs that wait at its predecessor.
        let ordered = controls.observe && controls.source.as_ref() == Some(name);
        if ordered || mark.is_some() && mark != controls.released {
            Mode::Observe
        } else if attachment == Attachment::Attached {
            Mode::Protect
        } else {
            Mode::Migrating
        }
    }
}
