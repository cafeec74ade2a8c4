//! The text of a value. It is made without a copy or an allocation, wherever that is possible.

use std::fmt;
use std::ops::Deref;

use bytestring::ByteString;
use compact_str::CompactString;

/// Text that is stored in place if it is short, and otherwise may be a part of its event's buffer.
#[derive(Clone)]
pub struct Text(Storage);

#[derive(Clone)]
enum Storage {
    Own(CompactString),
    Shared(ByteString),
}

impl Text {
    /// `bytes` lie within `event`. `None` if they are not UTF-8.
    pub(super) fn within(event: &bytes::Bytes, bytes: &[u8]) -> Option<Text> {
        if bytes.len() <= size_of::<CompactString>() {
            return str::from_utf8(bytes).ok().map(Text::from);
        }
        ByteString::try_from(event.slice_ref(bytes)).ok().map(|text| Text(Storage::Shared(text)))
    }
}

impl Deref for Text {
    type Target = str;

    #[inline]
    fn deref(&self) -> &str {
        match &self.0 {
            Storage::Own(text) => text,
            Storage::Shared(text) => text,
        }
    }
}

impl From<&str> for Text {
    #[inline]
    fn from(text: &str) -> Text {
        Text(Storage::Own(CompactString::new(text)))
    }
}

impl From<String> for Text {
    fn from(text: String) -> Text {
        Text(Storage::Own(CompactString::from_string_buffer(text)))
    }
}

impl PartialEq for Text {
    fn eq(&self, other: &Text) -> bool {
        **self == **other
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&**self, f)
    }
}

impl fmt::Display for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&**self, f)
    }
}
