//! Clients that append to lists, and read them. A list shows the order of all transactions that wrote it: each read is a
//! beginning of the list as it is in the end, and what had returned before something else began stands before it.
//! (The idea is that of Elle, a checker for transactional systems.)

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use super::session::Session;
use crate::support::playground::Server;
use crate::support::random::Choices;
use crate::support::{Result, sql};

/// When something ends of which nobody knows whether it has happened.
const NEVER: u64 = u64::MAX;
/// Lists that are written at a time.
const OPEN: u32 = 6;
/// After so many appends others are begun: a row is written as a whole each time.
const LENGTH: u32 = 100 * OPEN;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Append {
    pub list: u32,
    pub began: u64,
    pub ended: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Read {
    pub list: u32,
    pub items: Vec<u32>,
}

/// What clients did: each item is appended once.
#[derive(Debug, Default, Clone)]
pub struct Book {
    pub appends: BTreeMap<u32, Append>,
    pub reads: Vec<Read>,
}

/// What a server has.
pub type Lists = BTreeMap<u32, Vec<u32>>;

pub const TABLES: [&str; 2] = [
    "CREATE DATABASE lists",
    "CREATE TABLE lists.lists (id INT UNSIGNED PRIMARY KEY, items MEDIUMTEXT NOT NULL)",
];

/// Appends and reads until all are to stop. `next` is the clients' common counter.
pub async fn work(mut session: Session, next: Arc<AtomicU32>, mut random: Choices) -> Book {
    let mut book = Book::default();
    while !session.stopped() {
        session.pause().await;
        let item = next.fetch_add(1, Ordering::Relaxed);
        let list = item / LENGTH * OPEN + random.pick(0..u64::from(OPEN)) as u32;
        let append = format!(
            "INSERT INTO lists.lists VALUES ({list}, '{item}') \
             ON DUPLICATE KEY UPDATE items = CONCAT(items, ' {item}')"
        );
        let began = session.now();
        // One that has failed may still arrive. It is not repeated.
        let done = session.run::<u8>(&append).await;
        let ended = if done.is_ok() { session.now() } else { NEVER };
        book.appends.insert(item, Append { list, began, ended });
        let query = format!("SELECT items FROM lists.lists WHERE id = {list}");
        if let Ok(rows) = session.run::<String>(&query).await {
            let items = rows.first().map(|items| parse(items)).unwrap_or_default();
            book.reads.push(Read { list, items });
        }
    }
    book
}

fn parse(items: &str) -> Vec<u32> {
    // What is no number was appended by nobody.
    items.split(' ').map(|item| item.parse().unwrap_or(u32::MAX)).collect()
}

/// What this server has.
pub async fn read(server: &Server) -> Result<Lists> {
    let rows: Vec<(u32, String)> = sql::rows(server, "SELECT id, items FROM lists.lists").await?;
    Ok(rows.into_iter().map(|(id, items)| (id, parse(&items))).collect())
}

/// Every append that was acknowledged is there once, in an order that all have seen. [pure]
pub fn check(lists: &Lists, book: &Book) -> Result<(), String> {
    let mut places = HashMap::new();
    for (list, items) in lists {
        // The latest beginning of all that stand before.
        let mut before: Option<(u64, u32)> = None;
        for item in items {
            if places.insert(*item, *list).is_some() {
                return Err(format!("twice: {item} in list {list}"));
            }
            let Some(append) = book.appends.get(item).filter(|append| append.list == *list) else {
                return Err(format!("nobody has appended {item} to list {list}"));
            };
            if let Some((began, earlier)) = before.filter(|(began, _)| append.ended < *began) {
                let ended = append.ended;
                return Err(format!(
                    "order: {item} had returned at {ended} us when {earlier} began at {began} us, and stands behind it"
                ));
            }
            before = before.max(Some((append.began, *item)));
        }
    }
    let lost =
        |(item, append): &(&u32, &Append)| append.ended != NEVER && !places.contains_key(*item);
    if let Some((item, append)) = book.appends.iter().find(lost) {
        return Err(format!("lost: {item} of list {}", append.list));
    }
    let none = Vec::new();
    for read in &book.reads {
        let list = lists.get(&read.list).unwrap_or(&none);
        if !list.starts_with(&read.items) {
            return Err(format!("order: {read:?} was read, and the list is {list:?}"));
        }
    }
    Ok(())
}

mod tests {
    use super::*;

    /// Items 1 and 2 one after another, 3 without an answer.
    fn sound() -> (Lists, Book) {
        let append = |began, ended| Append { list: 7, began, ended };
        let appends =
            BTreeMap::from([(1, append(0, 10)), (2, append(20, 30)), (3, append(5, NEVER))]);
        let read = |items: &[u32]| Read { list: 7, items: items.to_vec() };
        let reads = vec![read(&[]), read(&[1]), read(&[1, 2])];
        (BTreeMap::from([(7, vec![1, 2])]), Book { appends, reads })
    }

    #[test]
    fn what_is_sound_passes_and_each_violation_is_found() {
        let (lists, book) = sound();
        assert_eq!(check(&lists, &book), Ok(()));
        // What had no answer may stand anywhere, or nowhere.
        assert_eq!(check(&BTreeMap::from([(7, vec![1, 2, 3])]), &book), Ok(()));
        let read = |items: &[u32]| Read { list: 7, items: items.to_vec() };
        let planted: [(&str, &[u32], Option<Read>); 7] = [
            ("lost: 2", &[1], None),
            ("lost: 1", &[], None),
            ("twice", &[1, 2, 1], None),
            ("order", &[2, 1], None),
            ("nobody", &[1, 2, 4], None),
            ("order", &[1, 2], Some(read(&[2]))),
            ("order", &[1, 2], Some(read(&[1, 3]))),
        ];
        for (word, items, more) in planted {
            let mut book = sound().1;
            // Only what is planted is to be found.
            book.reads = more.into_iter().collect();
            let found = check(&BTreeMap::from([(7, items.to_vec())]), &book);
            assert!(found.as_ref().is_err_and(|why| why.contains(word)), "{word}: {found:?}");
        }
    }
}
