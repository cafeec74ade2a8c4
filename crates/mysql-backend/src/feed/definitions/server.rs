//! A server's answers to one reader, kept until DDL may have changed them.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::{Answer, Ask, Question};
use crate::schema::{Ddl, Effect};

/// After a failed attempt no server is asked for this long, since each attempt may wait for a timeout.
const RETRY_AFTER: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Server {
    ask: Option<Ask>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    answers: HashMap<Question, Arc<Answer>>,
    failed_at: Option<Instant>,
}

impl Server {
    pub fn new(ask: Option<Ask>) -> Server {
        Server { ask, state: Mutex::default() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// False for a reader that has only the log.
    pub fn exists(&self) -> bool {
        self.ask.is_some()
    }

    pub fn is_unreachable(&self) -> bool {
        self.state().failed_at.is_some()
    }

    pub fn ask(&self, question: &Question) -> Option<Arc<Answer>> {
        let mut state = self.state();
        if let Some(answer) = state.answers.get(question) {
            return Some(Arc::clone(answer));
        }
        if state.failed_at.is_some_and(|at| at.elapsed() < RETRY_AFTER) {
            return None;
        }
        let answer = self.ask.as_ref()?(question).map(Arc::new);
        let is_dated = answer.as_ref().is_some_and(|answer| answer.through.is_some());
        state.failed_at = (!is_dated).then(Instant::now);
        if is_dated {
            state.answers.extend(answer.clone().map(|answer| (question.clone(), answer)));
        }
        answer
    }

    pub fn forget(&self, question: &Question) {
        self.state().answers.remove(question);
    }

    pub fn forget_all(&self) {
        *self.state() = State::default();
    }

    pub fn follow(&self, ddl: &Ddl) {
        let names =
            |name: &str| ddl.tables.iter().any(|it| it.1.to_lowercase() == name.to_lowercase());
        self.state().answers.retain(|question, _| match (question, &ddl.effect) {
            (Question::Programs, _) | (_, Effect::DropDatabase(_)) => false,
            (Question::Definition(scope), Effect::None) => {
                scope.table.as_deref().is_some_and(|table| !names(table))
            }
            (_, Effect::None) => true,
            (
                Question::Columns(scope) | Question::Cascades(scope) | Question::Definition(scope),
                _,
            ) => scope.table.as_deref().is_some_and(|table| !names(table)),
            _ => false,
        });
    }
}
