//! The entry point of the fuzz target `binlog_reader`.

use plimsoll_mysql::server::{Flavor, Row};

use crate::binlog::parse_file_name;
use crate::dump::request::Request;
use crate::session::effect::Effect;
use crate::session::statement::{Statement, replace};
use crate::session::{account, backend};

/// The bytes as a dump request, as its session's variables, as SQL, and as the server's answers about an account.
pub fn binlog_reader(bytes: &[u8]) {
    let settings: Row =
        bytes.split(|byte| *byte == b'|').skip(1).map(|value| Some(value.to_vec())).collect();
    for flavor in [Flavor::Mysql, Flavor::Mariadb] {
        for settings in [&settings, &Row::new()] {
            if let Ok(request) = Request::parse(bytes, settings, flavor) {
                let _ = parse_file_name(&request.file);
            }
        }
        let _ = Effect::of(bytes, flavor);
        if let Statement::Other { replacements, .. } = Statement::of(bytes, flavor) {
            let edited = replace(bytes, &replacements, &vec!["1".to_owned(); replacements.len()]);
            assert_eq!(replacements.is_empty(), edited == bytes);
        }
    }
    drop((backend::read_row(bytes), backend::read_column(bytes)));
    let _ = (account::grants_replication(bytes), crate::session::event_list::describe_any(bytes));
    plimsoll_mysql::access::fuzz(bytes);
}
