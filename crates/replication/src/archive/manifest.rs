//! `manifest.json` lists all object names, so that opening an archive takes one request instead of one per thousand
//! objects. It is only a cache: a lost or corrupt manifest is ignored, and an old one is completed by listing from its
//! end.

use object_store::ObjectStoreExt;
use plimsoll_node::Error;
use serde::{Deserialize, Serialize};

use super::{Archive, Catalog, catalog};

const NAME: &str = "manifest.json";
const FORMAT: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Manifest {
    format: u32,
    cluster: String,
    #[serde(rename = "parcels")]
    objects: Vec<String>,
}

impl Archive {
    /// The manifest's catalog, or `None` if there is no readable manifest.
    pub(super) async fn manifest(&self) -> Result<Option<Catalog>, Error> {
        let Some(bytes) = self.read(NAME).await? else { return Ok(None) };
        let read: Option<Manifest> = serde_json::from_slice(&bytes).ok();
        let cluster = self.cluster.to_string();
        let read = read.filter(|read| read.format == FORMAT && read.cluster == cluster);
        let labels = |read: Manifest| {
            let labels = read.objects.iter().map(|name| catalog::label(name));
            labels.collect::<Option<Vec<_>>>()
        };
        Ok(read.and_then(labels).map(|labels| {
            let mut catalog = Catalog::default();
            catalog.extend(labels);
            catalog
        }))
    }

    /// Rewrites the manifest once it lacks more than 1% of `catalog`'s objects. Its cost thus stays a fraction of
    /// theirs, however many there are.
    pub async fn note(&self, catalog: &Catalog) -> Result<(), Error> {
        let noted = self.manifest().await?.unwrap_or_default();
        let (now, then) = (catalog.labels(), noted.labels());
        let behind = now.len().abs_diff(then.len());
        let same = then.last().is_none_or(|last| now.contains(last));
        if same && behind * 100 <= now.len() {
            return Ok(());
        }
        let manifest = Manifest {
            format: FORMAT,
            cluster: self.cluster.to_string(),
            objects: now.iter().map(catalog::name).collect(),
        };
        // Serializing names and numbers cannot fail.
        let text = serde_json::to_vec(&manifest).unwrap_or_default();
        match self.store_for_writing()?.put(&self.path(NAME), text.into()).await {
            // Google Cloud Storage replaces an object only with the permission to delete.
            Err(error @ object_store::Error::PermissionDenied { .. }) => {
                tracing::info!(%error, "the archive's manifest is not updated, so opening it lists more objects");
                Ok(())
            }
            put => put.map(drop).map_err(self.failed("store its manifest")),
        }
    }
}
