//! Reads the accounts with one user name from the grant tables.

use std::net::IpAddr;

use ring::digest::{SHA256, digest};
use tokio::task::JoinSet;

use super::host::{Host, Peer, Rules};
use super::{Account, AccountList, Accounts, names};
use crate::server::{Error, Flavor, Row, Session, quote, text, version};

/// With more accounts, a list has only those for the addresses that were asked about.
const COMPLETE_MAX: usize = 8;
/// The limit on accounts that match the addresses, because a reply is limited to 64 KiB.
const MATCHING_MAX: usize = 64;
const NATIVE_HASHES_MAX: usize = 256;
const ROWS_MAX: usize = 100_000;

/// Each query gives these columns: host, is anonymous, plugin, two hashes, `ssl_type`, is locked, is expired, counts
/// failures, the limits and roles that `SHOW GRANTS` leaves out, and `skip_name_resolve`; for MariaDB also the
/// account's list of methods.
const MARIADB: &str = "SELECT Host, User = '', COALESCE(NULLIF(JSON_VALUE(Priv, '$.plugin'), ''), 'mysql_native_password'), \
    COALESCE(JSON_VALUE(Priv, '$.authentication_string'), ''), NULL, \
    ELT(JSON_VALUE(Priv, '$.ssl_type'), 'ANY', 'X509', 'SPECIFIED'), JSON_VALUE(Priv, '$.account_locked') IN ('1', 'true'), \
    JSON_VALUE(Priv, '$.password_last_changed') = 0 OR JSON_VALUE(Priv, '$.password_last_changed') + 86400 * \
    NULLIF(COALESCE(NULLIF(JSON_VALUE(Priv, '$.password_lifetime'), '-1'), @@default_password_lifetime), 0) < UNIX_TIMESTAMP(), \
    @@max_password_errors < 4294967295, \
    CONCAT_WS(',', COALESCE(JSON_VALUE(Priv, '$.max_questions'), 0), COALESCE(JSON_VALUE(Priv, '$.max_updates'), 0), \
    COALESCE(JSON_VALUE(Priv, '$.max_connections'), 0), COALESCE(JSON_VALUE(Priv, '$.max_user_connections'), 0), \
    0 + COALESCE(JSON_VALUE(Priv, '$.max_statement_time'), 0), COALESCE(JSON_VALUE(Priv, '$.default_role'), '')), \
    @@skip_name_resolve + 0, JSON_EXTRACT(Priv, '$.auth_or') FROM mysql.global_priv WHERE (Host <> '' OR COALESCE(JSON_VALUE(Priv, '$.is_role'), '0') IN ('0', 'false')) AND";
const MARIADB_10_3: &str = "SELECT Host, User = '', IF(plugin = '', 'mysql_native_password', plugin), \
    IF(authentication_string = '', Password, authentication_string), NULL, ssl_type, 0, 0, 0, \
    CONCAT_WS(',', max_questions, max_updates, max_connections, max_user_connections, max_statement_time, default_role), \
    @@skip_name_resolve + 0 FROM mysql.user WHERE is_role = 'N' AND";
const MYSQL: &str = "SELECT Host, User = '', plugin, COALESCE(authentication_string, ''), User_attributes->>'$.additional_password', \
    ssl_type, account_locked = 'Y', password_expired = 'Y' OR \
    password_last_changed + INTERVAL NULLIF(COALESCE(password_lifetime, @@default_password_lifetime), 0) DAY < NOW(), \
    User_attributes->>'$.Password_locking.failed_login_attempts' <> '0', \
    CONCAT_WS(',', max_questions, max_updates, max_connections, max_user_connections, \
    (SELECT GROUP_CONCAT(DEFAULT_ROLE_USER, '@', DEFAULT_ROLE_HOST ORDER BY DEFAULT_ROLE_USER, DEFAULT_ROLE_HOST) \
    FROM mysql.default_roles r WHERE r.HOST = u.Host AND r.USER = u.User)), @@skip_name_resolve + 0 FROM mysql.user u WHERE";

/// The host patterns that many accounts have. They only make [`read`] faster, so they may be out of date.
pub async fn common_hosts(session: &mut Session) -> Result<Vec<String>, Error> {
    let has_global_priv = session.flavor() == Flavor::Mariadb
        && version::has_new_account_order(session.flavor(), session.version());
    let table = if has_global_priv { "global_priv" } else { "user" };
    let sql =
        format!("SELECT Host FROM mysql.{table} GROUP BY Host HAVING COUNT(*) > 100 LIMIT 32");
    let hosts = session.rows(sql).await?;
    Ok(hosts.iter().map(|row| text(row, 0)).filter(|host| host.is_ascii()).collect())
}

/// The tables' key is `(Host, User)`. This condition excludes no account of `user`, but lets the server skip the others
/// of these `hosts`.
fn index_condition(user: &str, hosts: &[String]) -> String {
    if hosts.is_empty() || !user.is_ascii() {
        return String::new();
    }
    let hosts = hosts.iter().map(|host| quote(host)).collect::<Vec<_>>().join(", ");
    format!("AND (Host IN ({hosts}) AND User IN ({}, '') OR Host NOT IN ({hosts}))", quote(user))
}

/// The list covers at least these `addresses`. Without any, there is no list. `hosts` are [`common_hosts`], if known.
pub async fn read(
    session: &mut Session,
    user: &str,
    addresses: &[IpAddr],
    hosts: &[String],
) -> Result<Accounts, Error> {
    let (select, rules) = match (
        session.flavor(),
        version::has_new_account_order(session.flavor(), session.version()),
    ) {
        (Flavor::Mariadb, true) => (MARIADB, Rules::Mariadb),
        (Flavor::Mariadb, false) => (MARIADB_10_3, Rules::Original),
        (Flavor::Mysql, true) => (MYSQL, Rules::Mysql),
        (Flavor::Mysql, false) => (MYSQL, Rules::Original),
    };
    let sql = format!(
        "{select} CAST(User AS BINARY) IN (CAST({} AS BINARY), '') {} LIMIT {ROWS_MAX}",
        quote(user),
        index_condition(user, hosts)
    );
    let rows = session.rows(sql).await?;
    let mut list = AccountList {
        accounts: ranked(rows.iter().map(|row| account(row, rules)).collect(), rules),
        resolves_names: rows.first().is_some_and(|row| text(row, 10) == "0"),
        ..AccountList::default()
    };
    let has_list = !addresses.is_empty() && rows.len() < ROWS_MAX;
    if has_list {
        list.narrow(addresses).await;
    }
    if has_list && list.accounts.len() > 1 {
        for account in &mut list.accounts {
            read_grants(session, user, account).await?;
        }
    }
    let named = || list.accounts.iter().filter(|account| !account.is_anonymous);
    Ok(Accounts {
        native_hashes: named().flat_map(Account::native_hashes).take(NATIVE_HASHES_MAX).collect(),
        needs_password: named().any(Account::needs_password),
        has_second_method: named().any(|one| one.has_native() && one.has_other_password()),
        list: has_list.then_some(list),
    })
}

fn account(row: &Row, rules: Rules) -> Account {
    let is = |column| text(row, column) == "1";
    Account {
        host: Host::new(&text(row, 0), rules),
        is_anonymous: is(1),
        rank: 0,
        plugin: text(row, 2),
        hashes: row.iter().skip(3).take(2).flatten().map(hex::encode).collect(),
        other_methods: other_methods(&text(row, 11)),
        ssl_type: text(row, 5),
        is_locked: is(6),
        is_expired: is(7),
        counts_failures: is(8),
        global_grants: text(row, 9),
        object_grants: String::new(),
    }
}

/// From `auth_or`, in which `{}` stands for the method that the other columns give.
pub(super) fn other_methods(json: &str) -> Vec<(String, String)> {
    let all: Vec<serde_json::Value> = serde_json::from_str(json).unwrap_or_default();
    let method = |one: &serde_json::Value| {
        let hash = one["authentication_string"].as_str().unwrap_or_default();
        Some((one["plugin"].as_str()?.to_owned(), hex::encode(hash)))
    };
    all.iter().filter_map(method).collect()
}

fn ranked(mut accounts: Vec<Account>, rules: Rules) -> Vec<Account> {
    fn order(account: &Account, rules: Rules) -> impl Ord {
        account.host.order(account.is_anonymous, rules)
    }
    accounts.sort_by(|one, other| order(one, rules).cmp(&order(other, rules)));
    for (rank, equal) in
        accounts.chunk_by_mut(|one, next| order(one, rules) == order(next, rules)).enumerate()
    {
        equal.iter_mut().for_each(|account| account.rank = rank);
    }
    accounts
}

impl AccountList {
    async fn narrow(&mut self, addresses: &[IpAddr]) {
        let needs_names =
            self.resolves_names && self.accounts.iter().any(|one| one.host.needs_name());
        self.is_complete = !needs_names && self.accounts.len() <= COMPLETE_MAX;
        if self.is_complete {
            return;
        }
        let addresses = addresses.iter().map(IpAddr::to_canonical);
        self.peers = if needs_names {
            let lookups: JoinSet<_> = addresses.map(names::resolve).collect();
            lookups.join_all().await.into_iter().flatten().collect()
        } else {
            addresses.map(|address| Peer::without_lookup(address, self.resolves_names)).collect()
        };
        self.accounts.retain(|account| self.peers.iter().any(|peer| account.host.matches(peer)));
        if self.accounts.len() > MATCHING_MAX {
            self.accounts.truncate(MATCHING_MAX);
            self.peers.clear();
        }
    }
}

async fn read_grants(
    session: &mut Session,
    user: &str,
    account: &mut Account,
) -> Result<(), Error> {
    let (user, host) = (if account.is_anonymous { "" } else { user }, &account.host.text);
    let mut lines = match session.rows(format!("SHOW GRANTS FOR {}", quoted(user, host))).await {
        Ok(rows) => rows.iter().map(|row| without_grantee(&text(row, 0), user, host)).collect(),
        // It has just been dropped, or was inserted without FLUSH PRIVILEGES. It equals no other.
        Err(error) if error.number().is_some() => vec![host.clone(), format!("GRANT ? ON {host}")],
        Err(error) => return Err(error),
    };
    lines.sort();
    let is_on_object = |line: &String| {
        line.starts_with("GRANT ")
            && line.contains(" ON ")
            && !line.contains(" ON *.* TO ")
            && !line.starts_with("GRANT PROXY ")
    };
    let (objects, mut global): (Vec<String>, Vec<String>) =
        lines.into_iter().partition(is_on_object);
    global.push(std::mem::take(&mut account.global_grants));
    let hash = |lines: &[String]| hex::encode(digest(&SHA256, lines.join("\0").as_bytes()));
    account.global_grants = hash(&global);
    account.object_grants = if objects.is_empty() { String::new() } else { hash(&objects) };
    Ok(())
}

fn quoted(user: &str, host: &str) -> String {
    [user, host].map(crate::sql::quoted).join("@")
}

/// A line of `SHOW GRANTS` without the account's name, and without MariaDB's password and options after it.
pub(super) fn without_grantee(line: &str, user: &str, host: &str) -> String {
    let grantees = [quoted(user, host), format!("'{user}'@'{host}'")];
    let Some((grant, options)) = grantees.iter().find_map(|grantee| line.rsplit_once(grantee))
    else {
        return line.to_owned();
    };
    let may_pass_on =
        [" WITH GRANT OPTION", " WITH ADMIN OPTION"].iter().any(|one| options.contains(one));
    format!("{grant}{may_pass_on}")
}
