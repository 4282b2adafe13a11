//! Periodic `NoOpRecord`s, which show that the metadata log of an idle cluster still reaches all nodes
//! (KIP-835).

use ottla_codec::persisted::metadata::NoOpRecord;

use crate::{DecisionBuilder, brokers::Timer};

impl DecisionBuilder<'_, '_> {
    /// Schedules the next `NoOpRecord`, if `metadata.max.idle.interval.ms` is set.
    pub(crate) fn schedule_no_op(&mut self) {
        if let Some(interval_ms) = self.state.settings.config.controller.max_idle_interval_ms {
            self.soft_state.timers.set(Timer::NoOp, self.ctx.now.plus(interval_ms));
        }
    }

    /// Writes a `NoOpRecord`, and schedules the next one.
    pub(crate) fn write_no_op(&mut self) {
        self.add(NoOpRecord::default());
        self.schedule_no_op();
    }
}
