//! Lists, reads and writes the objects of one backup, for the brokers and for a restore.

use bytes::Bytes;
use ottla_bucket::Bucket;
use ottla_net::blocking::block_in_place_if;
use ottla_tiered_core::backup::object::{BackupObjectName, BackupSection, MAX_OBJECT_BYTES, one_backup};
use ottla_types::TopicId;

/// Maximum number of entries that are encoded without `block_in_place`.
pub(crate) const MANY_ENTRIES: usize = 500;
/// Maximum size in bytes of an object that is decoded without `block_in_place`.
const MANY_BYTES: usize = 64 << 10;

/// Decodes the entries of an object. Returns `None` if one is malformed.
pub(crate) type Decoder<T> = fn(&[Bytes]) -> Option<T>;

/// The objects of one backup. Errors mean that object storage has failed, or that an object has a newer
/// format.
pub(crate) struct BackupObjects<'a> {
    pub(crate) bucket: &'a Bucket,
    /// The id of the backup.
    pub(crate) incarnation: TopicId,
    /// The names from one listing, sorted.
    pub(crate) names: &'a [BackupObjectName],
}

/// Returns the sorted names of a backup's objects.
pub(crate) async fn list(bucket: &Bucket, incarnation: TopicId) -> Result<Vec<BackupObjectName>, String> {
    let dir = one_backup(bucket.prefix(), incarnation);
    let objects = bucket.list(&dir).await?;
    let mut names: Vec<_> =
        objects.iter().filter_map(|it| BackupObjectName::parse(it.name.strip_prefix(&dir)?)).collect();
    names.sort();
    Ok(names)
}

impl BackupObjects<'_> {
    /// Returns the full name of an object.
    pub(crate) fn path(&self, name: BackupObjectName) -> String {
        format!("{}{name}", one_backup(self.bucket.prefix(), self.incarnation))
    }

    pub(crate) async fn put(&self, name: BackupObjectName, entries: &[Bytes]) -> Result<(), String> {
        let object = block_in_place_if(entries.len() > MANY_ENTRIES, || name.encode(entries))?;
        Ok(self.bucket.put(&self.path(name), object).await?)
    }

    /// Returns the contents of an object, or `None` if it does not exist. The inner error says how it is
    /// corrupt.
    pub(crate) async fn get<T>(
        &self,
        name: BackupObjectName,
        decode: Decoder<T>,
    ) -> Result<Option<Result<T, String>>, String> {
        let path = self.path(name);
        let decoded = match self.bucket.get(&path, MAX_OBJECT_BYTES).await {
            Ok(object) => {
                name.check_format(&path, &object)?;
                let contents = |entries: Vec<Bytes>| decode(&entries).ok_or("an entry is malformed".into());
                block_in_place_if(object.len() > MANY_BYTES, || name.decode(object).and_then(contents))
            }
            Err(error) if error.is_missing() => return Ok(None),
            Err(error) if error.has_wrong_size() => Err("it has a wrong size".to_owned()),
            Err(error) => return Err(error.into()),
        };
        Ok(Some(decoded.map_err(|why| format!("{path} is corrupt: {why}"))))
    }

    /// Returns the newest intact object of a section. Adds a message to `problems` for each newer one.
    pub(crate) async fn newest<T>(
        &self,
        section: BackupSection,
        decode: Decoder<T>,
        problems: &mut Vec<String>,
    ) -> Result<Option<(BackupObjectName, T)>, String> {
        for name in self.names.iter().rev() {
            if name.section == section {
                match self.get(*name, decode).await? {
                    Some(Ok(contents)) => return Ok(Some((*name, contents))),
                    Some(Err(why)) => problems.push(why),
                    None => problems.push(format!("{} was deleted after the listing", self.path(*name))),
                }
            }
        }
        Ok(None)
    }
}

/// The [`Decoder`] that keeps the entries as they are.
pub(crate) const ENTRIES: Decoder<Vec<Bytes>> = |entries| Some(entries.to_vec());
