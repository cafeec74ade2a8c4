//! The expression of a generated column.

use super::Cursor;
use super::literal;
use crate::schema::Formula;
use crate::schema::defaults::Literal;
use crate::schema::session::{Session, mode};

/// Operators, calls and parentheses in one expression. It limits the depth, which the stored JSON needs too.
const STEPS_MAX: usize = 24;

/// Reads an expression in parentheses. `None` if it has anything but columns, integers, strings, calls and arithmetic.
pub fn formula(sql: &mut Cursor<'_>, session: &Session) -> Option<Formula> {
    // There, CONCAT ignores NULL.
    let is_usual = !session.has(mode::ORACLE);
    Reader { sql, session, steps: 0 }.operand().filter(|_| is_usual)
}

struct Reader<'a, 'b> {
    sql: &'a mut Cursor<'b>,
    session: &'a Session,
    steps: usize,
}

impl Reader<'_, '_> {
    fn step(&mut self) -> Option<()> {
        self.steps += 1;
        (self.steps <= STEPS_MAX).then_some(())
    }

    fn sum(&mut self) -> Option<Formula> {
        let mut left = self.product()?;
        while let Some(operator) =
            ["+", "-"].into_iter().find(|one| self.sql.eat_symbol(one.as_bytes()[0]))
        {
            self.step()?;
            left = Formula::Call(operator.to_owned(), vec![left, self.product()?]);
        }
        Some(left)
    }

    fn product(&mut self) -> Option<Formula> {
        let mut left = self.operand()?;
        loop {
            let operator = match () {
                () if self.sql.eat_symbol(b'*') => "*",
                () if self.sql.eat_symbol(b'/') => "/",
                () if self.sql.eat_symbol(b'%') || self.sql.eat("MOD") => "mod",
                () if self.sql.eat("DIV") => "div",
                () => return Some(left),
            };
            self.step()?;
            left = Formula::Call(operator.to_owned(), vec![left, self.operand()?]);
        }
    }

    fn arguments(&mut self) -> Option<Vec<Formula>> {
        self.step()?;
        self.sql.expect_symbol(b'(')?;
        let mut all = vec![self.sum()?];
        while self.sql.eat_symbol(b',') {
            all.push(self.sum()?);
        }
        self.sql.expect_symbol(b')').map(|()| all)
    }

    fn operand(&mut self) -> Option<Formula> {
        if self.sql.at(b'(') {
            return self.arguments().filter(|all| all.len() == 1)?.pop();
        }
        let session = self.session;
        match self.sql.attempt(|sql| literal::literal(sql, session)) {
            Some(Literal::Number(number)) => return number.parse().ok().map(Formula::Integer),
            Some(Literal::Text(text)) => return Some(Formula::Text(text)),
            Some(_) => return None,
            None => {}
        }
        let name = self.sql.name()?.to_lowercase();
        // The servers show DATE(x) as a CAST, and DAY(x) as DAYOFMONTH(x).
        Some(match name.as_str() {
            _ if !self.sql.at(b'(') => Formula::Column(name),
            "cast" => Formula::Call("date".to_owned(), vec![self.cast_to_date()?]),
            "day" => Formula::Call("dayofmonth".to_owned(), self.arguments()?),
            _ => Formula::Call(name, self.arguments()?),
        })
    }

    fn cast_to_date(&mut self) -> Option<Formula> {
        self.step()?;
        self.sql.expect_symbol(b'(')?;
        let value = self.sum()?;
        self.sql.expect("AS DATE")?;
        self.sql.expect_symbol(b')').map(|()| value)
    }
}
