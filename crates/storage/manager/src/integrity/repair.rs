//! Overwrites corrupt batches in place with copies from other replicas.
//!
//! Another replica may have different bytes at the same offsets, for example after compaction. A copy is
//! therefore only written if it matches the digest that the local index has for the block.

use std::{
    fs::File,
    io::{self, Seek},
    os::unix::fs::FileExt,
};

use bytes::Bytes;
use ottla_storage_core::Copied;
use ottla_types::Offset;

use crate::{
    error::Fault,
    log::{
        Log,
        reader::{LogReader, view::View},
        state::Damage,
    },
    segment::checksums::{Block, Span, batches, is_sound},
};

/// Fetches batches from another replica, beginning with the one that contains the given offset. The second
/// argument is the number of bytes needed. Returns `None` if no replica has an intact copy. An empty result
/// means that compaction has removed the batches on that replica, which counts as [`Copied::OtherBytes`].
pub type Source<'a> = dyn FnMut(Offset, usize) -> Option<Bytes> + 'a;

impl LogReader {
    /// Overwrites corrupt batches with copies from `source`, provided that the index confirms that the copies
    /// match the original bytes.
    ///
    /// # Errors
    /// [`Fault`] if the disk fails.
    pub fn repair(&self, damage: &Damage, source: &mut Source<'_>) -> Result<Copied, Fault> {
        let view = self.views().into_iter().find(|view| view.handle.base == damage.segment);
        let Some(view) = view else { return Ok(Copied::All) };
        let blocks: Vec<Block> =
            self.with_index(&view, |index| index.blocks(damage.segment, damage.bytes.clone()).collect())?;
        blocks
            .iter()
            .try_fold(Copied::All, |worst, block| Ok(worst.max(self.repair_block(&view, block, source)?)))
    }

    fn repair_block(&self, view: &View, block: &Block, source: &mut Source<'_>) -> Result<Copied, Fault> {
        let mut own = vec![0; block.len()];
        self.read_stored(view, block.bytes.start, &mut own)?;
        let spans = block.damage(&own, &self.epochs());
        let mut bytes = own.clone();
        let copied =
            spans.into_iter().map(|span| fill(&mut bytes, span, source)).fold(Copied::All, Copied::max);
        let is_whole = block.is_whole(&bytes);
        // The block is also written if it was intact as read, because that read may have come from the page
        // cache while the scrub saw different bytes on the disk.
        if is_whole || (bytes != own && block.has_whole_headers(&bytes)) {
            self.overwrite(view, block, &bytes)?;
        }
        Ok(match copied {
            _ if is_whole => Copied::All,
            Copied::All => Copied::OtherBytes,
            copied => copied,
        })
    }

    fn overwrite(&self, view: &View, block: &Block, bytes: &[u8]) -> Result<(), Fault> {
        // Truncations, retention and compaction take this lock.
        let _files = self.syncing.lock();
        if self.state.read().truncations != view.truncations {
            return Ok(());
        }
        let file = self.open_segment(&view.handle)?;
        let path = self.segment_path(view.handle.base);
        file.write_all_at(bytes, block.bytes.start).map_err(Fault::io("repair", &path))?;
        self.correct_file_time(view.handle.base);
        let synced = self.shared.witness.watch(|| file.sync_data().map_err(Fault::io("sync", &path)));
        // After a failed sync, unsynced appends to this file may be lost.
        synced.inspect_err(|_| self.state.write().broken = true)?;
        self.note_damage(view, block, bytes)
    }
}

/// Replaces a corrupt span of a block with batches from `source`. If no other replica has a batch, the local
/// one is kept as long as its checksum is valid.
fn fill(block: &mut [u8], (span, offsets): Span, source: &mut Source<'_>) -> Copied {
    let mut at = span.start;
    let mut next = offsets.start;
    let mut copied = Copied::All;
    while at < span.end && next < offsets.end {
        let fetched = source(next, span.end - at).unwrap_or_else(|| {
            copied = Copied::NoCopy;
            batches(&block[at..]).next().map_or_else(Bytes::new, |(_, own)| Bytes::copy_from_slice(own))
        });
        let before = at;
        for (header, batch) in batches(&fetched).take_while(is_sound) {
            if at + batch.len() > span.end {
                break;
            }
            block[at..at + batch.len()].copy_from_slice(batch);
            at += batch.len();
            next = header.base_offset.saturating_add(i64::from(header.last_offset_delta) + 1);
        }
        if at == before {
            break;
        }
    }
    copied
}

impl Log {
    /// Recreates the files of corrupt segments that were deleted from the directory. If such a file is still
    /// open, its content is copied to the new file.
    ///
    /// # Errors
    /// [`Fault`] if the disk is full or fails.
    pub fn restore_files(&mut self) -> Result<(), Fault> {
        let reader = &self.reader;
        let damage = self.reader.damage();
        let _files = reader.syncing.lock();
        for view in
            reader.views().iter().filter(|view| damage.iter().any(|one| one.segment == view.handle.base))
        {
            let path = reader.segment_path(view.handle.base);
            if path.exists() {
                continue;
            }
            let old = reader.open_segment(&view.handle);
            let created = File::create(&path).and_then(|mut new| {
                old.map_or(Ok(0), |old| (&*old).rewind().and_then(|()| io::copy(&mut &*old, &mut new)))?;
                new.sync_data()
            });
            created
                .map_err(Fault::io("restore", &path))
                .inspect_err(|_| drop(std::fs::remove_file(&path)))?;
            view.handle.close();
            reader.state.write().names_unsynced = true;
        }
        reader.sync_names()
    }
}
