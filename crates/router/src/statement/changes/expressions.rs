//! The session state that expressions can change: user variables, named locks, sequence values.

use plimsoll_mysql::lexer::Token;

use super::{Change, Context, Resource, StoredCode};
use crate::statement::set::user_variable_name;
use crate::statement::tokens::{Tokens, hex_literal};
use crate::statement::words::{Call, call};

/// Functions that give the same lock name whenever they run.
const DETERMINISTIC: [&str; 9] =
    ["CONCAT", "CONCAT_WS", "LEFT", "LOWER", "MD5", "SHA1", "SHA2", "SUBSTRING", "UPPER"];
/// The longest expression that is kept as a lock's name. The name itself has at most 192 bytes.
const LOCK_NAME_MAX: usize = 1024;

/// What else [`scan`] looks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Also {
    /// Nothing: user variables are only assigned with `:=`.
    Nothing,
    /// Any user variable in the statement may be assigned, as with `INTO` or an OUT parameter.
    Variables,
    /// Calls of stored functions.
    Functions,
}

/// Goes to the end of the statement. `parameters` counts the `?` of the packet.
pub fn scan(
    tokens: &mut Tokens<'_>,
    also: Also,
    (context, parameters): (&Context<'_>, &mut usize),
    found: &mut Vec<Change>,
) {
    let mut before = Token::Symbol(b' ');
    while let Some(token) = tokens.take() {
        let change = match token {
            Token::Symbol(b'?') => {
                *parameters += 1;
                None
            }
            Token::Symbol(b'@') if before != token && !tokens.at(b'@') => {
                let name = user_variable_name(tokens.upcoming());
                let assigned = tokens.upcoming().nth(1) == Some(Token::Assign);
                (assigned || name.is_none() || also == Also::Variables).then(|| {
                    name.map_or(Change::MayHold(Resource::UnknownVariables), Change::Variable)
                })
            }
            Token::Word(_) | Token::Name(_) if tokens.at(b'(') => {
                let stored = also == Also::Functions && is_stored(before, token, context);
                let function = stored.then_some(Change::Runs(StoredCode::Function));
                builtin(token, tokens, context, *parameters).or(function)
            }
            _ if before.is("NEXT") && token.is("VALUE") => {
                Some(Change::MayHold(Resource::Sequence))
            }
            _ => None,
        };
        found.extend(change.filter(|change| found.last() != Some(change)));
        before = token;
    }
}

fn is_stored(before: Token<'_>, name: Token<'_>, context: &Context<'_>) -> bool {
    match name {
        Token::Word(name) if before != Token::Symbol(b'.') => {
            call(name, context.facts.flavor) == Call::Unknown
        }
        _ => true,
    }
}

/// `tokens` is at the function's opening bracket.
fn builtin(
    name: Token<'_>,
    tokens: &Tokens<'_>,
    context: &Context<'_>,
    parameters: usize,
) -> Option<Change> {
    let has_arguments = || tokens.upcoming().nth(1) != Some(Token::Symbol(b')'));
    let lock = || lock_name(tokens.clone(), context, parameters);
    match name {
        _ if name.is("GET_LOCK") => {
            Some(lock().map_or(Change::MayHold(Resource::UnknownLocks), Change::GetLock))
        }
        _ if name.is("RELEASE_LOCK") => Some(Change::ReleaseLock(lock())),
        _ if name.is("RELEASE_ALL_LOCKS") => Some(Change::ReleaseLock(None)),
        _ if name.is_any(&["NEXTVAL", "SETVAL"]) => Some(Change::MayHold(Resource::Sequence)),
        _ if name.is("LAST_INSERT_ID") && has_arguments() => Some(Change::InsertId),
        _ => None,
    }
}

/// The first argument as SQL that gives the same name later, whatever `sql_mode` and character set are then.
fn lock_name(
    mut tokens: Tokens<'_>,
    context: &Context<'_>,
    mut parameter: usize,
) -> Option<String> {
    let string = |value: &[u8]| {
        let fits = value.is_ascii() && value.len() <= LOCK_NAME_MAX;
        fits.then(|| format!("_utf8mb4 {}", hex_literal(value)))
    };
    let (mut sql, mut depth) = (String::new(), 0_usize);
    tokens.take();
    while sql.len() <= LOCK_NAME_MAX {
        match tokens.token()? {
            Token::Symbol(b',' | b')') if depth == 0 => return Some(sql),
            Token::Symbol(symbol @ (b'(' | b',' | b')' | b'-')) => {
                depth = depth + usize::from(symbol == b'(') - usize::from(symbol == b')');
                sql.push(char::from(symbol));
            }
            Token::Symbol(b'?') => {
                sql += &string((*context.parameters.get(parameter)?)?)?;
                parameter += 1;
            }
            Token::Text(_) => sql += &string(&tokens.value())?,
            Token::Number(digits) => sql += std::str::from_utf8(digits).ok()?,
            token @ Token::Word(word)
                if token.is_any(&DETERMINISTIC)
                    && call(word, context.facts.flavor) == Call::Harmless =>
            {
                sql += std::str::from_utf8(word).ok()?;
            }
            _ => return None,
        }
        tokens.take();
    }
    None
}
