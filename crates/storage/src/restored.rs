//! Lost files that an operator has restored, and the substitutes that they replace (docs/adr/0069).

use std::{fs, ops::Range, path::Path};

use ottla_records::batches;
use ottla_replica_core::{BatchInfo, Marker, TransactionEnd, recovery::LostMarkers};
use ottla_types::Offset;

use crate::{
    fault::Fault,
    log::Log,
    scan::{At, HEADERS, Scanner},
    text::sync_path,
};

/// The restored files that a start has found.
#[derive(Default)]
pub(crate) struct Restored {
    /// The offsets that are back, for each file.
    pub(crate) offsets: Vec<Range<Offset>>,
    pub(crate) replaced: Replaced,
    pub(crate) may_be_compacted: bool,
    /// True if all files of the checkpoint are there. An earlier start has then judged each hole.
    pub(crate) has_known_files: bool,
}

/// Segments of substitutes that are no longer part of the log. Their files stay until the remaining holes
/// have new substitutes, so that a kill loses no outcome.
#[derive(Default)]
pub(crate) struct Replaced {
    bases: Vec<Offset>,
    markers: Vec<(BatchInfo, Marker)>,
    has_damage: bool,
}

impl Restored {
    /// True if lost files are back. The snapshots lack their transactions.
    pub(crate) fn has_files(&self) -> bool {
        !self.offsets.is_empty() || !self.replaced.bases.is_empty()
    }

    /// True if the last restored file ends at `offset`.
    pub(crate) fn ends_at(&self, offset: Offset) -> bool {
        self.offsets.last().is_some_and(|file| file.end == offset)
    }

    /// Passes these facts to the search for lost markers.
    pub(crate) fn note_in(&self, lost: &mut LostMarkers) {
        self.offsets.iter().for_each(|file| lost.note_restored(file.clone(), self.may_be_compacted));
        self.replaced.markers.iter().for_each(|(batch, marker)| lost.note_replaced(batch, *marker));
        if self.has_files() && self.has_known_files && !self.replaced.has_damage {
            lost.note_judged();
        }
    }
}

impl Replaced {
    /// Reads the outcomes from a file that consists of substitutes.
    pub(crate) fn add(&mut self, base: Offset, path: &Path) -> Result<(), Fault> {
        self.bases.push(base);
        for batch in batches(fs::read(path).map_err(Fault::io("read", path))?.into()) {
            let sound = batch.ok().filter(|batch| batch.verify_crc().is_ok());
            match sound.and_then(|batch| Some((BatchInfo::from(&batch.header), TransactionEnd::of(&batch)?)))
            {
                Some((batch, end)) => self.markers.push((batch, end.marker)),
                None => self.has_damage = true,
            }
        }
        Ok(())
    }

    /// Removes the files, unless new substitutes have taken their names.
    pub(crate) fn remove(&self, log: &Log) -> Result<(), Fault> {
        let reader = &log.reader;
        let is_unused = |base: &&Offset| reader.state.read().segments.iter().all(|it| it.base != **base);
        for path in self.bases.iter().filter(is_unused).map(|base| reader.segment_path(*base)) {
            tracing::warn!(path = %path.display(), "removing a segment: a restored file replaces it");
            fs::remove_file(&path).map_err(Fault::io("remove", &path))?;
            // The next checkpoint forgets the restore, so the file must not come back.
            sync_path(&reader.path())?;
        }
        Ok(())
    }
}

/// Returns the base offset of the batch at `position` in a segment file of `size` bytes.
pub(crate) fn offset_at(path: &Path, position: u64, size: u64) -> Result<Option<Offset>, Fault> {
    let file = fs::File::open(path).map_err(Fault::io("open", path))?;
    match Scanner::new(&file, size, HEADERS, &mut Vec::new()).at(position).map_err(Fault::io("read", path))? {
        At::Batch(header) => Ok(Some(header.base_offset)),
        _ => Ok(None),
    }
}
