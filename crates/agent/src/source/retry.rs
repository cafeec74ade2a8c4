//! Repeats a request to the coordinator until it is stored.

use std::time::Duration;

use plimsoll_node::Error;
use plimsoll_node::backoff::Backoff;
use plimsoll_node::cluster::{ErrorClass, causes};
use plimsoll_node::explain::Coded;
use plimsoll_replication::report;

use crate::error;
use crate::state::{Shared, Topic};

/// Pauses while the coordinator does not answer.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// Calls `send` until it succeeds. Commits do not wait for that. While the coordinator refuses the request, as one of
/// another version may, `topic` has an alarm.
pub(crate) async fn persist<F>(
    shared: &Shared,
    topic: Topic,
    mut send: impl FnMut() -> F,
) -> Result<(), Error>
where
    F: Future<Output = Result<(), report::Error>>,
{
    let mut pause = Backoff::new(PAUSE_MIN, PAUSE_MAX);
    loop {
        let error = match send().await {
            Ok(()) => {
                shared.alarm(topic, None);
                return Ok(());
            }
            Err(error) => error,
        };
        match error.class() {
            ErrorClass::Fenced => {
                return Err(error::fenced("the coordinator"));
            }
            ErrorClass::Fatal => {
                let alarm = Coded::new(error.code(), causes(&error));
                shared.alarm(topic, Some(alarm));
            }
            ErrorClass::Retry | ErrorClass::Reconnect => {
                tracing::debug!(error = causes(&error), "the coordinator does not answer");
            }
        }
        pause.wait().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use plimsoll_node::explain::Code;
    use plimsoll_replication::report::Error as Answer;

    /// PLM716: a coordinator of another version does not understand, until it is upgraded.
    #[tokio::test]
    async fn an_answer_that_is_not_understood_is_its_own_alarm_until_it_is() {
        let shared = Shared::of("s1");
        let other = Coded::new(Code::COORDINATOR_ANSWER, "another duty's");
        shared.alarm(Topic::Change, Some(other.clone()));
        let unexpected = Answer::Unexpected { asked: "a note of its epoch", got: "an epoch" };
        let mut answers = vec![Ok(()), Err(unexpected.clone()), Err(unexpected)].into_iter();
        let mut seen = Vec::new();
        let told = persist(&shared, Topic::Completion, || {
            seen.push(shared.now().alarms.get(&Topic::Completion).map(|alarm| alarm.code));
            let answer = answers.next_back().unwrap();
            async { answer }
        });
        told.await.unwrap();
        let alarmed = Some(Code::COORDINATOR_ANSWER);
        assert_eq!(seen, [None, alarmed, alarmed], "commits go on; it is asked again");
        let left: Vec<_> = shared.now().alarms.into_iter().collect();
        assert_eq!(left, [(Topic::Change, other)]);
    }

    #[tokio::test]
    async fn a_newer_epoch_ends_the_epoch() {
        let shared = Shared::of("s1");
        let told = persist(&shared, Topic::Completion, async || Err(Answer::Fenced)).await;
        assert!(matches!(&told, Err(error) if error.code() == Code::FENCED));
    }
}
