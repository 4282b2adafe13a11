//! Waits until a restore would skip a new id of the schema registry (docs/adr/0075).
//!
//! A restore continues [`SKIPPED_BY_RESTORE`] ids above the backup's note of a context. So only an id far
//! above that note must wait.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use ottla_config::SchemaRegistryConfig;
use ottla_metadata::Image;
use ottla_types::TopicId;
use tokio::time::timeout;

use super::{Access, AccessBackup, Reader, written_backup};

/// Number of schema ids that a restore skips. The old cluster may have given them after its last backup.
pub(crate) const SKIPPED_BY_RESTORE: i64 = 1_000_000;
/// An id waits if it is at least this far above the backup's note.
const FAR: i64 = SKIPPED_BY_RESTORE / 2;
/// Longest wait for the backup. The node's other changes of schemas wait meanwhile, for up to 10 s.
const PATIENCE: Duration = Duration::from_secs(5);

/// The highest id in each of the registry's notes, by the note's key.
#[derive(Default, PartialEq, Eq)]
pub(crate) struct NotedIds(BTreeMap<Arc<str>, i64>);

impl NotedIds {
    pub(crate) fn of(image: &Image) -> Self {
        let notes = image.configs.broker_default().iter();
        let notes = notes.filter(|(key, _)| key.starts_with(SchemaRegistryConfig::ID_NOTES));
        Self(notes.map(|(key, note)| (Arc::clone(key), highest_id(note))).collect())
    }

    /// Rounds down to steps of [`FAR`]. No id waits if the backup has the same steps as the cluster.
    pub(crate) fn steps(mut self) -> Self {
        self.0.retain(|_, id| *id >= FAR);
        self.0.values_mut().for_each(|id| *id -= *id % FAR);
        self
    }

    fn get(&self, key: &str) -> i64 {
        self.0.get(key).copied().unwrap_or(0)
    }
}

/// Returns the third number of a context's note, or the only one of the note of skipped ids.
fn highest_id(note: &str) -> i64 {
    note.split(',').nth(2).unwrap_or(note).parse().unwrap_or(0)
}

/// True if `id` may not be given while the backup has only the id `stored` in its context.
///
/// Earlier restores have `skipped` ids. The next one continues above those, whatever its backup has.
fn must_wait(id: i32, stored: i64, skipped: i64) -> bool {
    i64::from(id) >= stored.max(skipped).saturating_add(FAR)
}

impl AccessBackup {
    /// Waits until a restore would skip `id`. This node's metadata has it in the note with this `key`.
    /// Makes no request if the last download is enough, or if no broker writes the metadata.
    ///
    /// # Errors
    /// The reason why that is not known after 5 s.
    pub fn confirm_schema_id(
        self: Arc<Self>,
        key: String,
        id: i32,
    ) -> BoxFuture<'static, Result<(), String>> {
        Box::pin(async move {
            let image = self.image.get();
            let skipped = image.configs.broker_default().get(SchemaRegistryConfig::SKIPPED_IDS);
            let skipped = skipped.map_or(0, |note| highest_id(note));
            if !must_wait(id, 0, skipped) {
                return Ok(());
            }
            let Some(incarnation) = written_backup(&image) else { return Ok(()) };
            let is_enough = |stored: &Access| !must_wait(id, stored.schema_ids.get(&key), skipped);
            let mut why = "the store does not answer".to_owned();
            let waited = timeout(PATIENCE, self.wait_for_note(incarnation, &is_enough, &mut why)).await;
            waited.unwrap_or(Err(why))
        })
    }

    async fn wait_for_note(
        &self,
        incarnation: TopicId,
        is_enough: &(dyn Fn(&Access) -> bool + Sync),
        why: &mut String,
    ) -> Result<(), String> {
        let mut reader = self.reader.lock().await;
        let reader = Reader::opened(&mut reader, &self.config)?;
        if !reader.last.as_ref().is_some_and(|(_, stored)| is_enough(stored)) {
            reader.until(incarnation, is_enough, why).await;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_only_when_the_id_is_half_a_skip_above_the_backup() {
        for (stored, skipped, first) in [
            (0, 0, 500_000),
            (5_000_000, 0, 5_500_000),
            (7, 2_000_000, 2_500_000),
            (5_000_000, 2_000_000, 5_500_000),
        ] {
            let waits = [0, first - 1, first, i32::MAX].map(|id| must_wait(id, stored, skipped));
            assert_eq!(waits, [false, false, true, true], "{stored} {skipped}");
        }
        assert!(!must_wait(i32::MAX, i64::MAX, 0));
    }

    #[test]
    fn waits_at_most_once_when_a_migration_has_close_ids() {
        let steps = |id: i32| NotedIds([("key".into(), highest_id(&format!("9,0,{id},0,4")))].into()).steps();
        for (first, expected) in [(100_000, 0), (5_000_000, 1)] {
            let mut stored = 0;
            let mut waits = 0;
            for id in first..first + 1000 {
                assert_eq!(steps(id) != steps(stored), must_wait(id, stored.into(), 0), "{id}");
                if must_wait(id, stored.into(), 0) {
                    stored = id;
                    waits += 1;
                }
            }
            assert_eq!(waits, expected);
        }
    }
}
