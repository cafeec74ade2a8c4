//! The stored JSON document: the engine's state, and the controls under the key `controls`.

use std::future::Future;

use plimsoll_replication::report::Controls;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};

use super::{Configured, Error, Revision, Store};
use crate::engine::State;

/// Everything durable, written in one compare-and-set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Document {
    #[serde(flatten)]
    pub state: State,
    #[serde(skip_serializing_if = "is_default")]
    pub controls: Controls,
}

fn is_default(controls: &Controls) -> bool {
    *controls == Controls::default()
}

/// Not derived: `flatten` would make [`State`] accept unknown keys.
impl<'de> Deserialize<'de> for Document {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Document, D::Error> {
        let mut keys = Map::deserialize(from)?;
        let controls = keys.remove("controls").map(serde_json::from_value).transpose();
        let controls = controls.map_err(D::Error::custom)?.unwrap_or_default();
        let state = serde_json::from_value(Value::Object(keys)).map_err(D::Error::custom)?;
        Ok(Document { state, controls })
    }
}

/// A [`Store`] whose whole document can be read and written.
pub(crate) trait DocumentStore: Store {
    /// As [`Store::load`].
    fn load_document(
        &self,
    ) -> impl Future<Output = Result<Option<(Revision, Document)>, Error>> + Send;

    /// As [`Store::compare_and_set`].
    fn save_document(
        &self,
        expected: Option<Revision>,
        document: &Document,
    ) -> impl Future<Output = Result<Revision, Error>> + Send;
}

/// [`Store::load`] of a document store.
pub(crate) async fn load_state(
    store: &impl DocumentStore,
) -> Result<Option<(Revision, State)>, Error> {
    Ok(store.load_document().await?.map(|(revision, document)| (revision, document.state)))
}

/// [`Store::compare_and_set`] of a document store: the controls stay as they are.
pub(crate) async fn save_state(
    store: &impl DocumentStore,
    expected: Option<Revision>,
    state: &State,
) -> Result<Revision, Error> {
    let controls = store.load_document().await?.map(|(_, document)| document.controls);
    let document = Document { state: state.clone(), controls: controls.unwrap_or_default() };
    store.save_document(expected, &document).await
}

impl DocumentStore for Configured {
    async fn load_document(&self) -> Result<Option<(Revision, Document)>, Error> {
        match self {
            Configured::Embedded(store) => store.load_document().await,
            Configured::Etcd(store) => store.load_document().await,
        }
    }

    async fn save_document(
        &self,
        expected: Option<Revision>,
        document: &Document,
    ) -> Result<Revision, Error> {
        match self {
            Configured::Embedded(store) => store.save_document(expected, document).await,
            Configured::Etcd(store) => store.save_document(expected, document).await,
        }
    }
}
