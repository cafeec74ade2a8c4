//! Checks the invariants against the servers' contents. Pure.

use std::collections::BTreeMap;

use super::clients::Acknowledged;

/// Any two replicating servers have the same transactions, up to the shorter history (I4).
pub(super) fn agree(followers: &[(String, Vec<u64>)]) -> Result<(), String> {
    for (name, rows) in followers {
        for (other, theirs) in followers {
            let differs = rows.iter().zip(theirs).position(|(mine, theirs)| mine != theirs);
            if let Some(at) = differs {
                return Err(format!(
                    "transaction {at} of {name} is {}, that of {other} {}",
                    rows[at], theirs[at]
                ));
            }
        }
    }
    Ok(())
}

/// Every acknowledged transaction appears once, and after every one that had returned before it began.
pub(super) fn kept(acknowledged: &[Acknowledged], rows: &[u64]) -> Result<(), String> {
    let mut places = BTreeMap::new();
    for (place, number) in rows.iter().enumerate() {
        if let Some(before) = places.insert(*number, place) {
            return Err(format!("transaction {number} is there twice, at {before} and {place}"));
        }
    }
    // Sorted by return time, to track the greatest position among those that had returned when one began.
    let mut returned: Vec<&Acknowledged> = acknowledged.iter().collect();
    returned.sort_by_key(|one| one.to);
    let mut began = returned.clone();
    began.sort_by_key(|one| one.from);
    let (mut before, mut latest) = (returned.into_iter().peekable(), None);
    for one in began {
        let Some(place) = places.get(&one.number).copied() else {
            return Err(format!(
                "transaction {} was acknowledged at {:?} and is lost",
                one.number, one.to
            ));
        };
        while let Some(done) = before.next_if(|done| done.to < one.from) {
            latest = latest.max(places.get(&done.number).copied());
        }
        if latest > Some(place) {
            return Err(format!(
                "transaction {} began when one behind it had returned already",
                one.number
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn one(number: u64, from: u64, to: u64) -> Acknowledged {
        Acknowledged { number, from: Duration::from_secs(from), to: Duration::from_secs(to) }
    }

    #[test]
    fn what_is_lost_doubled_or_out_of_order_is_found() {
        let ledger = [one(1, 0, 1), one(2, 0, 3), one(3, 2, 4)];
        assert_eq!(kept(&ledger, &[1, 2, 9, 3]), Ok(()));
        assert_eq!(kept(&ledger, &[2, 1, 3]), Ok(()), "1 and 2 went on at the same time");
        for (rows, found) in
            [(&[1, 2][..], "lost"), (&[1, 2, 3, 2], "twice"), (&[3, 2, 1], "began when")]
        {
            assert!(kept(&ledger, rows).unwrap_err().contains(found), "{rows:?}");
        }
    }

    #[test]
    fn followers_have_one_history() {
        let of = |rows: &[&[u64]]| -> Vec<(String, Vec<u64>)> {
            rows.iter().map(|rows| ("s".to_owned(), rows.to_vec())).collect()
        };
        assert_eq!(agree(&of(&[&[1, 2, 3], &[1, 2], &[]])), Ok(()));
        agree(&of(&[&[1, 2, 3], &[1, 3]])).unwrap_err();
    }
}
