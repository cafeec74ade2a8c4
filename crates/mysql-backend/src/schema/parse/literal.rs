//! What follows DEFAULT.

use plimsoll_mysql::lexer::Token;

use super::Cursor;
use crate::schema::charset;
use crate::schema::defaults::{DefaultSpec, Literal};
use crate::schema::session::{Session, mode};

pub fn default(sql: &mut Cursor<'_>, session: &Session) -> DefaultSpec {
    let (start, parenthesized) = (sql.offset(), sql.at(b'('));
    let literal = sql.attempt(|sql| {
        let mut depth = 0_usize;
        while sql.eat_symbol(b'(') {
            depth += 1;
        }
        let literal = literal(sql, session)?;
        (0..depth).all(|_| sql.eat_symbol(b')')).then_some(literal)
    });
    let literal = literal.unwrap_or_else(|| {
        skip_operand(sql);
        Literal::Other
    });
    DefaultSpec { literal, parenthesized, sql: String::from_utf8_lossy(sql.since(start)).into() }
}

/// MariaDB needs no parentheses around a call, a column, a variable or CASE.
fn skip_operand(sql: &mut Cursor<'_>) {
    let mut cases = 0_usize;
    while sql.eat_any(&["NEXT VALUE FOR", "PREVIOUS VALUE FOR"])
        || b"-+~!@".iter().any(|&symbol| sql.eat_symbol(symbol))
    {}
    while !sql.at_item_end() {
        cases = (cases + usize::from(sql.is("CASE"))).saturating_sub(sql.is("END").into());
        let group = sql.at(b'(');
        sql.skip();
        if cases == 0 && (group || !(sql.at(b'(') || sql.eat_symbol(b'.'))) {
            return;
        }
    }
}

/// `CURRENT_TIMESTAMP` or a synonym, and its digits.
pub fn now(sql: &mut Cursor<'_>) -> Option<u64> {
    sql.attempt(|sql| {
        let call = sql.is("NOW") && sql.ahead().at(b'(');
        (call || sql.is_any(&["CURRENT_TIMESTAMP", "LOCALTIME", "LOCALTIMESTAMP"]))
            .then(|| sql.advance())?;
        if !sql.eat_symbol(b'(') {
            return Some(0);
        }
        let digits = sql.integer().unwrap_or(0);
        sql.eat_symbol(b')').then_some(digits)
    })
}

pub fn literal(sql: &mut Cursor<'_>, session: &Session) -> Option<Literal> {
    for (keyword, literal) in [
        ("NULL", Literal::Null),
        ("TRUE", Literal::Number("1".to_owned())),
        ("FALSE", Literal::Number("0".to_owned())),
    ] {
        if sql.eat(keyword) {
            return Some(literal);
        }
    }
    now(sql)
        .map(Literal::Now)
        .or_else(|| sql.attempt(empty_json))
        .or_else(|| sql.attempt(bytes))
        .or_else(|| number(sql).map(Literal::Number))
        .or_else(|| sql.attempt(negation))
        .or_else(|| string(sql, session))
}

/// MySQL shows `(-3)` as `(-(3))`.
fn negation(sql: &mut Cursor<'_>) -> Option<Literal> {
    (sql.eat_symbol(b'-') && sql.eat_symbol(b'(')).then_some(())?;
    let number = number(sql).filter(|number| !number.starts_with('-'))?;
    sql.eat_symbol(b')').then(|| Literal::Number(format!("-{number}")))
}

fn empty_json(sql: &mut Cursor<'_>) -> Option<Literal> {
    let text = if sql.eat("JSON_ARRAY") { "[]" } else { sql.eat("JSON_OBJECT").then_some("{}")? };
    (sql.eat_symbol(b'(') && sql.eat_symbol(b')')).then(|| Literal::Text(text.to_owned()))
}

/// The lexer cuts `-1.5e-3` into words and symbols.
pub fn number(sql: &mut Cursor<'_>) -> Option<String> {
    sql.attempt(|sql| {
        let sign = if sql.eat_symbol(b'-') { "-" } else { "" };
        sql.eat_symbol(b'+');
        let (start, rest) = (sql.offset(), sql.rest());
        let digits = |text: &[u8]| text.iter().take_while(|b| b.is_ascii_digit()).count();
        let mut length = rest.iter().take_while(|b| b.is_ascii_digit() || **b == b'.').count();
        if let [b'e' | b'E', b'+' | b'-', unsigned @ ..] | [b'e' | b'E', unsigned @ ..] =
            &rest[length..]
        {
            length = rest.len() - unsigned.len() + digits(unsigned);
        }
        let number = str::from_utf8(&rest[..length]).ok().filter(|it| it.parse::<f64>().is_ok())?;
        while sql.offset() < start + length {
            sql.advance();
        }
        (sql.since(start) == number.as_bytes()).then(|| format!("{sign}{number}"))
    })
}

fn bytes(sql: &mut Cursor<'_>) -> Option<Literal> {
    let introduced = sql.eat("_binary");
    let Token::Word(word) = sql.token()? else { return None };
    let quoted = sql.rest().get(1) == Some(&b'\'');
    sql.advance();
    let (base, digits) = match word {
        [b'0', base @ (b'x' | b'b'), digits @ ..] => (*base, str::from_utf8(digits).ok()?.into()),
        [base @ (b'x' | b'X' | b'b' | b'B')] if quoted => (*base | 0x20, sql.string()?),
        _ => return None,
    };
    let bytes = if base == b'x' {
        hex::decode(format!("{}{digits}", "0".repeat(digits.len() % 2))).ok()?
    } else {
        let all = u64::from_str_radix(&digits, 2).ok()?.to_be_bytes();
        all.get(all.len().checked_sub(digits.len().div_ceil(8))?..)?.to_vec()
    };
    Some(Literal::Bytes { bytes, numeric: !introduced && (base == b'b' || !quoted) })
}

fn string(sql: &mut Cursor<'_>, session: &Session) -> Option<Literal> {
    let introducer = match sql.token()? {
        Token::Word([b'_', name @ ..]) => Some(charset::canonical(str::from_utf8(name).ok()?)),
        Token::Word(b"N" | b"n") => Some("utf8mb3".to_owned()),
        _ => None,
    };
    if introducer.is_some() {
        sql.advance();
    }
    // A typed literal may be converted once more.
    let typed = sql.eat_any(&["DATE", "TIME", "TIMESTAMP"]);
    let mut text = sql.string()?;
    while let Some(more) = sql.string() {
        text.push_str(&more);
    }
    let charset = introducer.as_deref().unwrap_or(session.connection_charset);
    let certain = match text.is_ascii() {
        true => charset::extends_ascii(charset),
        false if introducer.is_some() && !charset::is_utf8(session.client_charset) => false,
        false => {
            (charset::is_utf8(charset) || charset == session.client_charset)
                && ![charset, session.client_charset].contains(&"binary")
                && !text.contains(char::REPLACEMENT_CHARACTER)
        }
    };
    let null = text.is_empty() && session.mariadb && session.has(mode::EMPTY_STRING_IS_NULL);
    Some(if certain && !typed && !null { Literal::Text(text) } else { Literal::Other })
}
