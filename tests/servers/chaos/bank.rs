//! Clients that move amounts between accounts. Each transfer is made exactly once: a client that does not know whether
//! its COMMIT has happened looks, and repeats it if not. So a lost, doubled or torn transaction shows in the sums.

use std::collections::{BTreeMap, BTreeSet};

use super::session::{Session, is_undone};
use crate::support::playground::Server;
use crate::support::random::Choices;
use crate::support::{Result, sql};

pub const ACCOUNTS: u32 = 24;
const OPENING: i64 = 1000;
/// Every so many transfers a client adds everything up.
const AUDIT_EVERY: u32 = 5;

/// Who, and the how-manieth.
pub type Name = (u32, u32);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Transfer {
    pub name: Name,
    pub from: u32,
    pub to: u32,
    pub amount: i64,
}

/// What a client knows at the end.
#[derive(Debug, Default)]
pub struct Book {
    pub made: BTreeSet<Name>,
    /// Nobody was there any more to ask.
    pub unsettled: BTreeSet<Name>,
    /// Sums that were no sum of whole transactions.
    pub torn: Vec<String>,
    pub audits: u64,
}

/// What a server has.
#[derive(Debug, Default, Clone)]
pub struct Ledger {
    pub balances: BTreeMap<u32, i64>,
    pub transfers: Vec<Transfer>,
}

/// Tables and accounts.
pub fn tables() -> Vec<String> {
    let accounts =
        "CREATE TABLE bank.accounts (id INT UNSIGNED PRIMARY KEY, balance BIGINT NOT NULL)";
    // Without a unique key, so that a transaction that was applied twice shows.
    let transfers = "CREATE TABLE bank.transfers (client INT UNSIGNED NOT NULL, number INT UNSIGNED NOT NULL, \
                     debit INT UNSIGNED NOT NULL, credit INT UNSIGNED NOT NULL, amount BIGINT NOT NULL, \
                     KEY (client, number))";
    let rows: Vec<String> = (0..ACCOUNTS).map(|id| format!("({id}, {OPENING})")).collect();
    let open = format!("INSERT INTO bank.accounts VALUES {}", rows.join(", "));
    vec!["CREATE DATABASE bank".to_owned(), accounts.to_owned(), transfers.to_owned(), open]
}

/// Makes transfers until all are to stop.
pub async fn work(mut session: Session, client: u32, mut random: Choices) -> Book {
    let mut book = Book::default();
    for number in 0.. {
        session.pause().await;
        if session.stopped() {
            break;
        }
        let from = random.pick(0..u64::from(ACCOUNTS)) as u32;
        let to = (from + 1 + random.pick(0..u64::from(ACCOUNTS) - 1) as u32) % ACCOUNTS;
        let amount = random.pick(1..100) as i64;
        let transfer = Transfer { name: (client, number), from, to, amount };
        if settle(&mut session, &transfer).await {
            book.made.insert(transfer.name);
        } else {
            book.unsettled.insert(transfer.name);
        }
        if number.is_multiple_of(AUDIT_EVERY) {
            audit(&mut session, &mut book).await;
        }
    }
    book
}

/// Returns when it certainly has happened; `false` if all are to stop before.
async fn settle(session: &mut Session, transfer: &Transfer) -> bool {
    loop {
        match make(session, transfer).await {
            Made::Yes => return true,
            Made::No => {}
            Made::Perhaps => match has_happened(session, transfer).await {
                Some(true) => return true,
                Some(false) => {}
                None => return false,
            },
        }
        if session.stopped() {
            return false;
        }
    }
}

enum Made {
    Yes,
    No,
    Perhaps,
}

async fn make(session: &mut Session, transfer: &Transfer) -> Made {
    let Transfer { name: (client, number), from, to, amount } = transfer;
    let change =
        |id, by: String| format!("UPDATE bank.accounts SET balance = balance {by} WHERE id = {id}");
    for statement in [
        "BEGIN".to_owned(),
        change(from, format!("- {amount}")),
        format!("INSERT INTO bank.transfers VALUES ({client}, {number}, {from}, {to}, {amount})"),
        change(to, format!("+ {amount}")),
    ] {
        if session.run::<u8>(&statement).await.is_err() {
            return Made::No;
        }
    }
    match session.run::<u8>("COMMIT").await {
        Ok(_) => Made::Yes,
        Err(error) if is_undone(&error) => Made::No,
        Err(_) => Made::Perhaps,
    }
}

/// Asks until somebody knows; `None` if all are to stop before. The first statement waits for a transaction that is still
/// open.
async fn has_happened(session: &mut Session, transfer: &Transfer) -> Option<bool> {
    let Transfer { name: (client, number), from, .. } = transfer;
    let account = format!("SELECT balance FROM bank.accounts WHERE id = {from} FOR UPDATE");
    let there = format!(
        "SELECT COUNT(*) FROM bank.transfers WHERE client = {client} AND number = {number} FOR UPDATE"
    );
    while !session.stopped() {
        if session.run::<u8>("BEGIN").await.is_ok()
            && session.run::<i64>(&account).await.is_ok()
            && let Ok(found) = session.run::<u64>(&there).await
        {
            // It has changed nothing.
            drop(session.run::<u8>("ROLLBACK").await);
            return Some(found != [0]);
        }
    }
    None
}

/// Adds up all accounts, wherever the router sends that.
async fn audit(session: &mut Session, book: &mut Book) {
    let sum = "SELECT CAST(SUM(balance) AS SIGNED), COUNT(*) FROM bank.accounts";
    let Ok(found) = session.run::<(i64, u32)>(sum).await else { return };
    book.audits += 1;
    if found != [(total(), ACCOUNTS)] {
        book.torn.push(format!("{found:?} in place of {}", total()));
    }
}

fn total() -> i64 {
    i64::from(ACCOUNTS) * OPENING
}

/// What this server has.
pub async fn read(server: &Server) -> Result<Ledger> {
    let balances: Vec<(u32, i64)> =
        sql::rows(server, "SELECT id, balance FROM bank.accounts").await?;
    let transfers: Vec<(u32, u32, u32, u32, i64)> =
        sql::rows(server, "SELECT client, number, debit, credit, amount FROM bank.transfers")
            .await?;
    let transfer =
        |(client, number, from, to, amount)| Transfer { name: (client, number), from, to, amount };
    let transfers = transfers.into_iter().map(transfer).collect();
    Ok(Ledger { balances: balances.into_iter().collect(), transfers })
}

/// Every transfer that was made is there once and whole, and no other. [pure]
pub fn check(ledger: &Ledger, book: &Book) -> Result<(), String> {
    if let Some(torn) = book.torn.first() {
        return Err(format!("{} reads saw a part of a transaction: {torn}", book.torn.len()));
    }
    let mut expected: BTreeMap<u32, i64> = (0..ACCOUNTS).map(|id| (id, OPENING)).collect();
    let mut found = BTreeSet::new();
    for transfer in &ledger.transfers {
        if !found.insert(transfer.name) {
            return Err(format!("twice: {transfer:?}"));
        }
        *expected.entry(transfer.from).or_default() -= transfer.amount;
        *expected.entry(transfer.to).or_default() += transfer.amount;
    }
    if let Some(lost) = book.made.difference(&found).next() {
        return Err(format!("lost: transfer {lost:?}"));
    }
    let known = |name: &&Name| book.made.contains(*name) || book.unsettled.contains(*name);
    if let Some(other) = found.iter().find(|name| !known(name)) {
        return Err(format!("nobody has made transfer {other:?}"));
    }
    match expected.iter().find(|(id, balance)| ledger.balances.get(*id) != Some(*balance)) {
        Some((id, balance)) => {
            let has = ledger.balances.get(id);
            Err(format!("torn: account {id} has {has:?}, and by its transfers {balance}"))
        }
        None => Ok(()),
    }
}

mod tests {
    use super::*;

    /// Two transfers that were made, and one of which its client has not heard.
    fn sound() -> (Ledger, Book) {
        let transfer = |number, from, to| Transfer { name: (1, number), from, to, amount: 10 };
        let mut balances: BTreeMap<u32, i64> = (0..ACCOUNTS).map(|id| (id, OPENING)).collect();
        balances.extend([(0, OPENING - 20), (1, OPENING + 10), (2, OPENING + 10)]);
        let ledger = Ledger { balances, transfers: vec![transfer(0, 0, 1), transfer(1, 0, 2)] };
        let (made, unsettled) = (BTreeSet::from([(1, 0), (1, 1)]), BTreeSet::from([(1, 2)]));
        (ledger, Book { made, unsettled, ..Book::default() })
    }

    #[test]
    fn what_is_sound_passes_and_each_violation_is_found() {
        let (ledger, book) = sound();
        assert_eq!(check(&ledger, &book), Ok(()));
        type Plant = fn(&mut Ledger, &mut Book);
        let planted: [(&str, Plant); 6] = [
            ("lost", |ledger, _| ledger.transfers.truncate(1)),
            ("twice", |ledger, _| ledger.transfers.push(ledger.transfers[0])),
            ("torn", |ledger, _| *ledger.balances.entry(1).or_default() -= 10),
            ("torn", |ledger, _| ledger.balances.retain(|id, _| *id != 5)),
            ("nobody", |_, book| book.made.retain(|name| *name != (1, 0))),
            ("a part", |_, book| book.torn.push("23990".to_owned())),
        ];
        for (word, plant) in planted {
            let (mut ledger, mut book) = sound();
            plant(&mut ledger, &mut book);
            let found = check(&ledger, &book);
            assert!(found.as_ref().is_err_and(|why| why.contains(word)), "{word}: {found:?}");
        }
    }

    #[test]
    fn what_nobody_has_heard_of_may_be_there_or_not() {
        let (mut ledger, book) = sound();
        ledger.transfers.push(Transfer { name: (1, 2), from: 3, to: 4, amount: 1 });
        ledger.balances.extend([(3, OPENING - 1), (4, OPENING + 1)]);
        assert_eq!(check(&ledger, &book), Ok(()));
    }
}
