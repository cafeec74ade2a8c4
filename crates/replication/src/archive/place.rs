//! Opens the configured object storage.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::local::LocalFileSystem;
use object_store::{ObjectStore, RetryConfig};
use plimsoll_node::Error;
use plimsoll_node::certificate;
use plimsoll_node::cluster::causes;
use plimsoll_node::config::{ArchiveConfig, ArchiveStore};
use plimsoll_node::explain::Code;

use super::requests::Requests;

/// The environment variable that names the CA bundle of a self-hosted storage, as the AWS tools read it.
const AUTHORITIES: &str = "AWS_CA_BUNDLE";

/// Retries transient errors only briefly. The caller retries with backoff.
fn retry() -> RetryConfig {
    RetryConfig { max_retries: 2, retry_timeout: Duration::from_secs(20), ..RetryConfig::default() }
}

/// Opens the storage without sending a request.
pub(super) fn open(config: &ArchiveConfig) -> Result<Arc<dyn ObjectStore>, Error> {
    let refused = |problem: String| {
        Error::retry(
            Code::ARCHIVE_CONFIG,
            format!("the archive {} cannot be used: {problem}", config.url),
        )
    };
    // The three builders have the same methods, and no trait for them.
    macro_rules! build {
        ($builder:expr) => {{
            let requests = requests(config).map_err(|error| refused(error.to_string()))?;
            let mut builder = $builder.with_http_connector(requests).with_retry(retry());
            for (name, value) in config.options.iter().filter(|(name, _)| !is_authorities(name)) {
                let known = name.to_ascii_lowercase().parse();
                let unknown =
                    |_| refused(format!("{name} is not a valid option for this storage type"));
                builder = builder.with_config(known.map_err(unknown)?, value.reveal());
            }
            Arc::new(builder.build().map_err(|error| refused(causes(&error)))?)
        }};
    }
    Ok(match &config.place {
        ArchiveStore::Folder(folder) => {
            // A missing directory is not created, because it may be an unmounted disk.
            let missing = format!("{} is not a directory; mount or create it", folder.display());
            let opened = LocalFileSystem::new_with_prefix(folder).map_err(|_| refused(missing))?;
            Arc::new(opened.with_fsync(true))
        }
        ArchiveStore::S3(name) => build!(AmazonS3Builder::from_env().with_bucket_name(name)),
        ArchiveStore::Google(name) => {
            build!(GoogleCloudStorageBuilder::from_env().with_bucket_name(name))
        }
        ArchiveStore::Azure(name) => {
            build!(MicrosoftAzureBuilder::from_env().with_container_name(name))
        }
    })
}

fn is_authorities(name: &str) -> bool {
    name.eq_ignore_ascii_case(AUTHORITIES)
}

fn requests(config: &ArchiveConfig) -> Result<Requests, certificate::Error> {
    let named = config.options.iter().find(|(name, _)| is_authorities(name));
    let named = named.map(|(_, file)| PathBuf::from(file.reveal()));
    let named = named.or_else(|| std::env::var_os(AUTHORITIES).map(PathBuf::from));
    Requests::new(named.as_deref())
}
