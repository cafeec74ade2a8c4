//! Context events as SET statements. Pure.

use plimsoll_mysql::binlog::context_events::{ContextEvent, UserValue};
use plimsoll_mysql::server::quote_name;

/// The approximate size of an event's SET statement.
pub(crate) fn len(event: &ContextEvent) -> usize {
    match event {
        ContextEvent::UserVar(name, UserValue::String(_, bytes)) => name.len() + bytes.len(),
        _ => size_of::<ContextEvent>(),
    }
}

/// Assignments for INTVAR and RAND events, each with a leading comma. They are valid in any session context.
pub(crate) fn numbers(events: &[ContextEvent]) -> String {
    let assignment = |event: &ContextEvent| match event {
        ContextEvent::LastInsertId(id) => format!(",last_insert_id={id}"),
        ContextEvent::InsertId(id) => format!(",insert_id={id}"),
        ContextEvent::Rand(first, second) => format!(",rand_seed1={first},rand_seed2={second}"),
        ContextEvent::UserVar(..) => String::new(),
    };
    events.iter().map(assignment).collect()
}

/// One packet for each user variable. They need the applier's own `sql_mode`, and restore its character sets.
pub(crate) fn user_variables(events: &[ContextEvent]) -> Vec<Vec<u8>> {
    let packet = |event: &ContextEvent| match event {
        ContextEvent::UserVar(name, value) => Some(assign(name, value)),
        _ => None,
    };
    events.iter().filter_map(packet).collect()
}

/// Assignments that free the user variables, each with a leading comma.
pub(crate) fn release(events: &[ContextEvent]) -> Vec<u8> {
    let assignment = |event: &ContextEvent| match event {
        ContextEvent::UserVar(name, _) => [b",@", &quote_variable(name)[..], b"=NULL"].concat(),
        _ => Vec::new(),
    };
    events.iter().flat_map(assignment).collect()
}

/// A name that the client did not quote is logged in the client's character set. The server rejects such bytes in an
/// identifier, but takes them unchanged from a string.
fn quote_variable(name: &[u8]) -> Vec<u8> {
    let unquoted = !name.iter().any(|byte| matches!(byte, b'\'' | b'\\'));
    match std::str::from_utf8(name) {
        Err(_) if unquoted => [b"'", name, b"'"].concat(),
        _ => quote_name(name),
    }
}

fn assign(name: &[u8], value: &UserValue) -> Vec<u8> {
    let set = [b"SET @", &quote_variable(name)[..], b"="].concat();
    let literal = match value {
        UserValue::Null => "NULL".to_owned(),
        UserValue::Real(real) => format!("{real:e}"),
        UserValue::Signed(number) => format!("CAST({number} AS SIGNED)"),
        UserValue::Unsigned(number) => format!("CAST({number} AS UNSIGNED)"),
        UserValue::Decimal(digits) if digits.contains('.') => digits.clone(),
        // Without the point it would be an integer.
        UserValue::Decimal(digits) => format!("{digits}."),
        // A binary client cannot use such a name, so the value passes through another variable.
        UserValue::String(collation, bytes) if std::str::from_utf8(name).is_err() => {
            let first = assign_string(b"SET @`plimsoll: value`=", *collation, bytes);
            let copy = b"@`plimsoll: value`;SET @`plimsoll: value`=NULL";
            return [&first[..], b";", &set[..], &copy[..]].concat();
        }
        UserValue::String(collation, bytes) => return assign_string(&set, *collation, bytes),
    };
    [set, literal.into_bytes()].concat()
}

/// A binary client's literal gets the connection's collation and is neither converted nor checked. CAST and
/// introducers would change or refuse bytes that are invalid in the character set, which a variable can hold.
fn assign_string(set: &[u8], collation: u32, bytes: &[u8]) -> Vec<u8> {
    let before = format!("SET character_set_client=binary,collation_connection={collation};");
    let mut sql = [before.as_bytes(), set, b"'"].concat();
    for &byte in bytes {
        if matches!(byte, b'\'' | b'\\') {
            sql.push(byte);
        }
        sql.push(byte);
    }
    sql.extend_from_slice(b"';SET NAMES utf8mb4,character_set_client=utf8mb3");
    sql
}
