//! Puts a segment before a log that has lost its first files (docs/adr/0069).

use std::{fs, sync::Arc};

use ottla_records::Stamped;

use crate::{
    epochs, fault::Fault, files::SealedIndex, index::Index, log::Log, state::Segment, text::sync_path,
};

impl Log {
    /// Moves the log start back to the first of `batches`, which must reach up to the first segment. Does
    /// nothing if the log starts there already. [`attach_head`](Self::attach_head) must follow, and stores
    /// the new start.
    ///
    /// # Errors
    /// [`Fault::OutOfOrder`] if the batches do not fit; another [`Fault`] if the disk fails or is full.
    pub fn prepend(&mut self, batches: &[Stamped]) -> Result<(), Fault> {
        let start = self.log_start();
        let base = batches.first().map_or(start, |first| first.header.base_offset);
        if base == start {
            return Ok(());
        }
        // A crash may have left the file of an earlier attempt.
        self.delete_below_start()?;
        let reader = &self.reader;
        let mut segment = Segment::new(base, reader.shared.clock.wall().0);
        let mut index = Index::default();
        let fits =
            batches.iter().all(|it| segment.note(&mut index, &it.header, self.config.index_interval_bytes));
        let _locks = (reader.shared.checkpointing.lock(), reader.syncing.lock());
        let end = batches.last().map(|last| last.header.next_offset());
        if !fits || end != Some(reader.state.read().segments[0].base) {
            return Err(Fault::OutOfOrder { path: reader.path(), given: base, log_end: start });
        }
        *segment.handle.index.lock() = SealedIndex::Held(Arc::new(index));

        let path = reader.segment_path(base);
        // A start removes files with this ending.
        let unfinished = path.with_extension("log.cleaned");
        let bytes: Vec<u8> = batches.iter().flat_map(Stamped::to_bytes).collect();
        fs::write(&unfinished, bytes).map_err(Fault::io("write", &unfinished))?;
        sync_path(&unfinished)?;
        fs::rename(&unfinished, &path).map_err(Fault::io("rename", &unfinished))?;
        sync_path(&reader.path())?;

        let mut state = reader.state.write();
        state.segments.insert(0, segment);
        state.log_start = base;
        state.truncations = state.truncations.wrapping_add(1);
        epochs::truncate_from_start(&mut state.epochs, start);
        state.epochs_changed = true;
        Ok(())
    }
}
