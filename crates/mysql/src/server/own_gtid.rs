//! The last GTID that a MySQL server has generated and committed. [pure]

use wal::Gtid;

use crate::binlog::GtidSet;

/// Gives the arguments of [`last`]. Needs no privilege, and does not wait behind COMMITs.
pub const QUERY: &str =
    "SELECT @@server_uuid, IF(@@GLOBAL.gtid_mode = 'ON', @@GLOBAL.gtid_executed, '')";

/// `None` if the server has generated none, or tagged ones too: their order is not known.
pub fn last(server_uuid: &str, executed: &str) -> Option<Gtid> {
    let own = executed.split(',').map(str::trim).find(|part| part.starts_with(server_uuid))?;
    let GtidSet::Mysql(own) = own.parse().ok()? else { return None };
    let [(uuid, "", intervals)] = own.iter().collect::<Vec<_>>()[..] else { return None };
    let number = intervals.last()?.end.checked_sub(1)?;
    Some(Gtid::Mysql { uuid: *uuid, tag: String::new(), number })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_servers_own_untagged_gtids_count() {
        let [own, other] =
            ["a", "b"].map(|end| format!("3e11fa47-71ca-11e1-9e33-c80aa942956{end}"));
        let found = last(&own, &format!("{other}:1-99,\n{own}:1-5:7"));
        assert_eq!(found.unwrap().to_string(), format!("{own}:7"));
        for executed in [String::new(), format!("{other}:1"), format!("{own}:1-5:app:9")] {
            assert_eq!(last(&own, &executed), None, "{executed}");
        }
    }
}
