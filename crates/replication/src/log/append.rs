//! A shipper's changes to the log: appending after a common record, and truncating conflicting records.

use plimsoll_node::cluster::Shipper;
use wal::{Beginning, Frame, LogPoint, Lsn};

use super::gate::Admission;
use super::handle::Append;
use super::{Error, LogService, Refusal, history};

impl LogService {
    pub(super) fn append(&mut self, append: &Append) -> Result<Result<(), Refusal>, Error> {
        if let Some(refusal) = self.admit(append.shipper, append.before)? {
            return Ok(Err(refusal));
        }
        let mut last = append.before;
        for frame in &append.frames {
            match self.write(append.shipper, last, frame) {
                Ok(()) => last = Some(frame.last()),
                Err(error) => {
                    self.gate.matched_through(last, append.commit);
                    return self.not_written(error).map(Err);
                }
            }
        }
        if !append.frames.is_empty() {
            self.no_room = false;
        }
        self.gate.matched_through(last, append.commit);
        Ok(Ok(()))
    }

    /// Checks that `shipper` may write after `before`. If so, the promise to it is durable on return.
    fn admit(
        &mut self,
        shipper: Shipper,
        before: Option<LogPoint>,
    ) -> Result<Option<Refusal>, Error> {
        match self.gate.admit(shipper, before, &self.history) {
            Admission::Refuse(refusal) => Ok(Some(refusal)),
            Admission::Write { promise: false } => Ok(None),
            Admission::Write { promise: true } => match self.make_promise(shipper) {
                Err(Error::Refused(refusal)) => Ok(Some(self.no_room(refusal))),
                made => made.map(|()| None),
            },
        }
    }

    /// Records a full disk in [`Progress`]. Nothing is promised or written.
    pub(super) fn no_room(&mut self, refusal: Refusal) -> Refusal {
        self.no_room = true;
        refusal
    }

    /// Converts a failed write into a refusal for the shipper. A local failure ends the process instead.
    fn not_written(&mut self, error: Error) -> Result<Refusal, Error> {
        match error {
            Error::Log(wal::Error::Full { .. }) => {
                self.no_room = true;
                Ok(Refusal::NoRoom)
            }
            Error::Log(wal::Error::BadFrame(_) | wal::Error::Refused(_))
            | Error::OutOfOrder { .. } => {
                tracing::error!(code = %error.code(), error = %error,
                    "rejected a frame that does not continue this log");
                Ok(Refusal::BadFrame)
            }
            error => Err(error),
        }
    }

    /// Writes one frame after `before`, unless the log already has it. Conflicting records are truncated.
    fn write(
        &mut self,
        shipper: Shipper,
        before: Option<LogPoint>,
        frame: &Frame,
    ) -> Result<(), Error> {
        let header = frame.header();
        let before = before.map(|point| point.lsn);
        if header.epoch > shipper.epoch || header.first_lsn != Lsn::after(before) {
            return Err(Error::OutOfOrder {
                epoch: shipper.epoch,
                frame_epoch: header.epoch,
                first: header.first_lsn,
                before,
            });
        }
        // The same epoch and number are the same record: a frame that was sent again.
        if history::holds(&self.history, frame.last()) {
            return Ok(());
        }
        if self.log.tail().map(|tail| tail.lsn) > before {
            self.cut(shipper, before)?;
        }
        self.log.append(frame)?;
        self.note_end();
        Ok(())
    }

    pub(super) fn cut_for(
        &mut self,
        shipper: Shipper,
        keep: Option<LogPoint>,
    ) -> Result<Result<(), Refusal>, Error> {
        if let Some(refusal) = self.admit(shipper, keep)? {
            return Ok(Err(refusal));
        }
        if self.log.tail() > keep {
            self.cut(shipper, keep.map(|point| point.lsn))?;
        }
        self.gate.matched_through(keep, None);
        Ok(Ok(()))
    }

    fn cut(&mut self, shipper: Shipper, keep: Option<Lsn>) -> Result<(), Error> {
        if let Some(visible) = self.gate.visible().filter(|&visible| Some(visible) > keep) {
            return Err(Error::CutBelowVisible { epoch: shipper.epoch, keep, visible });
        }
        tracing::info!(epoch = %shipper.epoch, keep = ?keep, tail = ?self.log.tail(),
            "truncating an uncommitted tail that the new epoch's log does not have");
        self.log.truncate_after(keep)?;
        self.note_end();
        Ok(())
    }

    /// An empty log begins where its shipper's does.
    pub(super) fn begin(
        &mut self,
        shipper: Shipper,
        beginning: Beginning,
    ) -> Result<Result<(), Refusal>, Error> {
        if let Some(refusal) = self.admit(shipper, None)? {
            return Ok(Err(refusal));
        }
        if let Err(error) = self.log.begin(beginning) {
            return self.not_written(error.into()).map(Err);
        }
        self.note_end();
        Ok(Ok(()))
    }
}
