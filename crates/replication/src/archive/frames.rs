//! Streams records from the archive, in order.

use plimsoll_node::Error;
use tokio::sync::mpsc;
use wal::{Frame, Lsn};

use super::Archive;
use super::error;

/// The capacity of the frame channel. The frames share their archive object's memory, and the next object is fetched
/// while they are consumed.
const AHEAD: usize = 64;

impl Archive {
    /// Streams the frames that hold the records from `from` to `through`, in order. The stream ends after them, or
    /// with an error. Fetching stops when the receiver stops reading.
    pub fn frames(&self, from: Lsn, through: Lsn) -> mpsc::Receiver<Result<Frame, Error>> {
        let (frames, taken) = mpsc::channel(AHEAD);
        let archive = self.clone();
        tokio::spawn(async move {
            let (mut next, mut chain) = (from, None);
            while next <= through {
                let object = match archive.holding(next).await {
                    Ok(object) => object,
                    // The send fails only if the receiver is gone.
                    Err(error) => return drop(frames.send(Err(error)).await),
                };
                let wanted = object.frames(next).map(|frame| frame.map_err(Error::from));
                let beyond = |frame: &Result<Frame, Error>| {
                    frame.as_ref().is_ok_and(|frame| frame.header().first_lsn > through)
                };
                for frame in wanted.take_while(|frame| !beyond(frame)) {
                    let frame = frame.and_then(|frame| archive.follows(frame, &mut chain));
                    let broken = frame.is_err();
                    if frames.send(frame).await.is_err() || broken {
                        return;
                    }
                }
                next = object.label().last.lsn.next();
            }
        });
        taken
    }

    /// Archive objects of two histories must not be mixed (I13).
    fn follows(&self, frame: Frame, chain: &mut Option<u32>) -> Result<Frame, Error> {
        let (before, lsn) = (frame.header().prev_chain, frame.header().first_lsn);
        match chain.replace(frame.header().chain) {
            Some(chain) if chain != before => Err(error::diverged(self.url(), lsn)),
            _ => Ok(frame),
        }
    }
}
