//! Replaces damaged batches by copies from other replicas.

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

/// Returns batches of another replica, from the one that contains an offset on. The second argument is the
/// number of bytes that are needed. `None` if no replica has a healthy copy. An empty result means that
/// compaction has removed the batches there, which counts as [`Copied::OtherBytes`].
pub type Source<'a> = dyn FnMut(Offset, usize) -> Option<Bytes> + 'a;

impl LogReader {
    /// Writes copies of damaged batches in place, if they are proven to have the old bytes.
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
        // Bytes that were whole all along come from the page cache. The scrub has seen other bytes on the
        // disk.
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
        // Unsynced appends to this file may be lost now.
        synced.inspect_err(|_| self.state.write().broken = true)?;
        self.note_damage(view, block, bytes)
    }
}

/// Replaces a damaged part of a block. Keeps a batch that looks sound if no other replica has it.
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
    /// Creates the files of damaged segments that were removed. A file that is still open keeps its content.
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
