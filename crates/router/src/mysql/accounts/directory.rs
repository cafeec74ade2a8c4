//! The servers' accounts by user name, as an agent last listed them.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use plimsoll_mysql::access::Accounts;
use tokio::time::{Instant, timeout};

use crate::fleet::Fleet;
use crate::mutex::lock;

/// After this long, a login goes on with the last list.
const REFRESH_WITHIN: Duration = Duration::from_secs(2);
/// For each name whose list depends on the client's address.
const ADDRESSES_MAX: usize = 4096;

/// A name stays only if it has an account, which bounds their number.
#[derive(Default)]
pub struct Directory(Mutex<HashMap<String, Arc<Name>>>);

#[derive(Default)]
struct Name {
    /// Concurrent logins share a lookup.
    turn: tokio::sync::Mutex<()>,
    /// By the client's address, or under `None` for all.
    lists: Mutex<HashMap<Option<IpAddr>, Entry>>,
}

#[derive(Clone)]
struct Entry {
    /// When the last lookup began, or when it failed.
    at: Instant,
    accounts: Arc<Accounts>,
}

impl Name {
    fn get(&self, from: IpAddr) -> Option<Entry> {
        let lists = lock(&self.lists);
        lists.get(&None).or(lists.get(&Some(from))).cloned()
    }

    fn put(&self, from: IpAddr, entry: Entry) {
        let key =
            entry.accounts.list.as_ref().is_some_and(|list| !list.is_complete).then_some(from);
        let mut lists = lock(&self.lists);
        if key.is_none() || lists.contains_key(&None) || lists.len() >= ADDRESSES_MAX {
            lists.clear();
        }
        lists.insert(key, entry);
    }
}

impl Directory {
    /// The last list, however old.
    pub fn last(&self, name: &str, from: IpAddr) -> Option<Arc<Accounts>> {
        Some(lock(&self.0).get(name)?.get(from)?.accounts)
    }

    /// Whether failed logins can lock an account with this name. `None` if it has not been looked up.
    pub fn counts_failures(&self, name: &str) -> Option<bool> {
        let name = lock(&self.0).get(name)?.clone();
        let lists = lock(&name.lists);
        Some(lists.values().next()?.accounts.list.as_ref()?.counts_failures())
    }

    /// As of `since` or later. While no agent answers, the last list.
    pub async fn read(
        &self,
        fleet: &Fleet,
        name: &str,
        from: IpAddr,
        since: Instant,
    ) -> Option<Arc<Accounts>> {
        let known = lock(&self.0).get(name).cloned().unwrap_or_default();
        let current =
            || known.get(from).filter(|entry| entry.at >= since).map(|entry| entry.accounts);
        if let Some(accounts) = current() {
            return Some(accounts);
        }
        let refresh = Box::pin(async {
            let _turn = known.turn.lock().await;
            if let Some(accounts) = current() {
                return Some(accounts);
            }
            let at = Instant::now();
            let accounts = Arc::new(fleet.accounts(name, Some(from), None).await?);
            known.put(from, Entry { at, accounts: accounts.clone() });
            let has_account = accounts.needs_password || !accounts.native_hashes.is_empty();
            match &accounts.list {
                list if has_account || list.as_ref().is_some_and(|list| !list.is_empty()) => {
                    drop(lock(&self.0).insert(name.to_owned(), known.clone()))
                }
                Some(list) if !list.is_complete => {}
                _ => drop(lock(&self.0).remove(name)),
            }
            Some(accounts)
        });
        let Some(last) = known.get(from) else { return refresh.await };
        timeout(REFRESH_WITHIN, refresh).await.ok().flatten().or_else(|| {
            let accounts = known.get(from).unwrap_or(last).accounts;
            known.put(from, Entry { at: Instant::now(), accounts: accounts.clone() });
            Some(accounts)
        })
    }
}
