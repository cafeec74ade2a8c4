//! Records and frames as bytes, which `FORMAT.md` specifies.

pub(crate) mod builder;
pub(crate) mod codec;
pub(crate) mod compression;
pub(crate) mod context;
pub(crate) mod encoding;
pub(crate) mod frame;
pub(crate) mod link;
pub(crate) mod record;
pub(crate) mod version;
