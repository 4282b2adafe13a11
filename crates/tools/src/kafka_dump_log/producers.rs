//! Prints the files that hold a log's producer state: producer snapshots and indexes of aborted transactions.

use std::{fs, io::Write};

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use ottla_codec::{
    Decodable, Message,
    persisted::{
        snapshot::{AbortedTxn, ProducerSnapshot},
        versioned::read_version,
    },
};

use super::java_optional;

/// Bytes of a producer snapshot before the part that its checksum covers: version and checksum.
const ENTRIES_AT: usize = 6;
/// Size of an aborted transaction in bytes.
const ABORTED: usize = 34;

/// Prints a producer snapshot (`.snapshot`). If it is corrupt, an error message is written to `err` instead.
pub(super) fn dump_snapshot(path: &str, out: &mut dyn Write, err: &mut dyn Write) -> Result<()> {
    let bytes = Bytes::from(fs::read(path).with_context(|| path.to_owned())?);
    let snapshot = match read_snapshot(&bytes) {
        Ok(snapshot) => snapshot,
        Err(error) => return Ok(writeln!(err, "{error}")?),
    };
    for producer in snapshot.producer_entries {
        let ongoing = (producer.current_txn_first_offset >= 0).then_some(producer.current_txn_first_offset);
        write!(
            out,
            "producerId: {} producerEpoch: {} coordinatorEpoch: {} currentTxnFirstOffset: {} lastTimestamp: {}",
            producer.producer_id,
            producer.epoch,
            producer.coordinator_epoch,
            java_optional(ongoing),
            producer.timestamp,
        )?;
        if producer.last_offset >= 0 {
            write!(
                out,
                " firstSequence: {} lastSequence: {} lastOffset: {} offsetDelta: {} timestamp: {}",
                first_sequence(producer.last_sequence, producer.offset_delta),
                producer.last_sequence,
                producer.last_offset,
                producer.offset_delta,
                producer.timestamp,
            )?;
        }
        writeln!(out)?;
    }
    Ok(())
}

fn read_snapshot(bytes: &Bytes) -> Result<ProducerSnapshot> {
    const INVALID: &str = "Snapshot failed schema validation:";
    let Ok(version) = read_version(bytes) else { bail!("{INVALID} null") };
    if !(ProducerSnapshot::VERSIONS.min..=ProducerSnapshot::VERSIONS.max).contains(&version) {
        bail!("{INVALID} Snapshot contained an unknown file version {version}");
    }
    let snapshot = match ProducerSnapshot::decode(&mut bytes.slice(2..), version) {
        Ok(snapshot) => snapshot,
        Err(error) => bail!("{INVALID} {error}"),
    };
    let computed = crc32c::crc32c(&bytes[ENTRIES_AT..]);
    if snapshot.crc != computed {
        let stored = snapshot.crc;
        bail!("Snapshot is corrupt (CRC is no longer valid). Stored crc: {stored}. Computed crc: {computed}");
    }
    Ok(snapshot)
}

/// Returns the sequence number `delta` before `last`. Sequence numbers wrap around to 0 after `i32::MAX`.
fn first_sequence(last: i32, delta: i32) -> i32 {
    let first = last.wrapping_sub(delta);
    if last < delta { first.wrapping_add(i32::MAX).wrapping_add(1) } else { first }
}

/// Prints an index of aborted transactions (`.txnindex`). A missing file is treated as empty.
pub(super) fn dump_aborted(path: &str, out: &mut dyn Write) -> Result<()> {
    let bytes = match fs::read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error).with_context(|| path.to_owned()),
    };
    for entry in bytes.as_chunks::<ABORTED>().0 {
        let version = read_version(entry)?;
        if version != 0 {
            bail!(
                "Unexpected aborted transaction version {version} in transaction index {path}, current version is 0"
            );
        }
        let aborted = AbortedTxn::decode(&mut Bytes::copy_from_slice(&entry[2..]), version)?;
        writeln!(
            out,
            "version: {version} producerId: {} firstOffset: {} lastOffset: {} lastStableOffset: {}",
            aborted.producer_id, aborted.first_offset, aborted.last_offset, aborted.last_stable_offset,
        )?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wraps_sequence_numbers_backwards() {
        assert_eq!(first_sequence(9, 4), 5);
        assert_eq!(first_sequence(1, 4), i32::MAX - 2);
        assert_eq!(first_sequence(0, 0), 0);
    }
}
