//! Finds the settings that a frozen struct was made from.
//!
//! A [`Secret`] is the only opaque value in those structs, so their secrets refer to the original. A program may
//! replace the secrets, so the last load of each file is remembered too.

use std::any::Any;
use std::panic::RefUnwindSafe;
use std::path::Path;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};

use crate::config::{Config, Secret};

/// One of the structs of [`crate::config`].
pub(crate) type Original = Arc<dyn Any + Send + Sync + RefUnwindSafe>;

/// Newest first.
static LOADED: Mutex<Vec<Config>> = Mutex::new(Vec::new());

/// Every table with only its required keys, all of which have a frozen field.
const MINIMAL: &str = "
    cluster = { name = 'c', secret_env = 'S' }
    http = { token_env = 'S' }
    agent = { name = 'a', data_dir = 'a', listen = 'h:1', http = 'h:2', coordinators = ['h:3'], server.password_env = 'S' }
    coordinator = { data_dir = 'c', listen = 'h:3', http = 'h:4', source = 'a', tolerate = 0, members = [{ name = 'a', listen = 'h:1' }] }
    router = { listen = 'h:5', coordinators = ['h:3'], users = [{ name = 'u', password_env = 'S' }], query.http = 'h:6' }
";

/// A table's defaults, as the parser fills them in.
pub(super) fn defaults<T: Clone>(table: impl Fn(&Config) -> Option<&T>) -> T {
    static DEFAULTS: LazyLock<Config> = LazyLock::new(|| {
        let parsed = Config::parse(MINIMAL, Path::new(""), &|_| Some("x".repeat(16)));
        let mut file = parsed.expect("MINIMAL is valid");
        let query = file.router.as_mut().and_then(|router| router.query.as_mut());
        let all = [
            file.http.as_mut(),
            file.agent.as_mut().map(|agent| &mut agent.access),
            file.coordinator.as_mut().map(|coordinator| &mut coordinator.access),
            query.map(|query| &mut query.access),
        ];
        // No port may use a CA that comes from the placeholder secret.
        all.into_iter().flatten().for_each(|access| access.own_https = None);
        file
    });
    table(&DEFAULTS).expect("MINIMAL has every table").clone()
}

pub(super) fn remember(file: &Config) {
    let mut loaded = LOADED.lock().unwrap_or_else(PoisonError::into_inner);
    loaded.retain(|earlier| earlier.path != file.path);
    loaded.insert(0, file.clone());
}

pub(super) fn attach<'a>(
    secrets: impl IntoIterator<Item = &'a mut Secret>,
    original: &(impl Any + Clone + Send + Sync + RefUnwindSafe),
) {
    for secret in secrets {
        secret.original = Some(Arc::new(original.clone()));
    }
}

pub(super) fn attached<'a, T: Any + Clone>(
    secrets: impl IntoIterator<Item = &'a Secret>,
) -> Option<T> {
    secrets
        .into_iter()
        .find_map(|secret| <dyn Any>::downcast_ref(secret.original.as_deref()?).cloned())
}

/// The original of a role or file. `is_same` recognizes it if the secrets are new, or were taken from another file.
pub(super) fn find<'a, T: Any + Clone>(
    secrets: impl IntoIterator<Item = &'a Secret>,
    table: impl Fn(&Config) -> Option<&T>,
    is_same: impl Fn(&T) -> bool,
) -> T {
    let attached = attached(secrets);
    let loaded = LOADED.lock().unwrap_or_else(PoisonError::into_inner);
    let same = attached.iter().chain(loaded.iter().filter_map(&table)).find(|one| is_same(one));
    same.cloned().or(attached).unwrap_or_else(|| defaults(table))
}
