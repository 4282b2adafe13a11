//! A thin wrapper around `object_store`, with one method for each kind of request.

use std::{io, ops::Range, os::unix::fs::FileExt, sync::Arc};

use bytes::{Bytes, BytesMut};
use futures::{StreamExt, TryStreamExt, stream::BoxStream};
use object_store::{
    GetOptions, GetResult, GetResultPayload, MultipartUpload, ObjectMeta, ObjectStore, ObjectStoreExt,
    PutMode,
    multipart::{MultipartStore, PartId},
    path::Path,
};
use ottla_types::Millis;

use crate::{ObjectInfo, directory::file_path, error::Cause};

/// The client of a store.
pub(crate) struct Client {
    pub(crate) objects: Arc<dyn ObjectStore>,
    /// The same store through the low-level multipart API, which allows retrying a single part. `None` for a
    /// directory.
    pub(crate) multipart: Option<Arc<dyn MultipartStore>>,
}

/// What a write request creates.
#[derive(Clone, Copy)]
pub(crate) enum WriteTarget<'a> {
    /// An object, which replaces any existing object of that name.
    Object,
    /// An object that the store should create only if it does not exist yet (a conditional write).
    NewObject,
    /// A part of a multipart upload. Part numbers begin at 0.
    Part { upload: &'a str, number: usize },
}

fn object_info(object: &ObjectMeta) -> ObjectInfo {
    let modified = Millis(object.last_modified.timestamp_millis());
    ObjectInfo { name: object.location.to_string(), size: object.size, modified }
}

/// Reads the response body, which must have exactly `expected` bytes, into the end of `out`.
async fn receive<B>(response: GetResult, expected: u64, mut out: B) -> Result<B, Cause>
where
    B: AsMut<[u8]> + Send + 'static,
{
    Cause::check_size(expected, response.range.end.saturating_sub(response.range.start))?;
    let start = out.as_mut().len() - expected as usize;
    if let GetResultPayload::File(file, _) = response.payload {
        // Read the file directly, because the library would read into newly allocated memory, whose first use
        // costs more than the read itself.
        let read = move || file.read_exact_at(&mut out.as_mut()[start..], response.range.start).map(|()| out);
        return Ok(tokio::task::spawn_blocking(read).await.map_err(io::Error::other)??);
    }
    let mut body = response.into_stream();
    let mut received = 0;
    while let Some(bytes) = body.try_next().await? {
        let at = start + received;
        received += bytes.len();
        let Some(target) = out.as_mut().get_mut(at..start + received) else { break };
        target.copy_from_slice(&bytes);
    }
    Cause::check_size(expected, received as u64).map(|()| out)
}

impl Client {
    pub(crate) fn of_cloud(store: impl ObjectStore + MultipartStore) -> Self {
        let store = Arc::new(store);
        Self { objects: store.clone(), multipart: Some(store) }
    }

    /// Converts a name. `Path::from` would escape some characters, which Kafka's plug-in does not do.
    fn path(&self, name: &str) -> Result<Path, Cause> {
        let path = if self.multipart.is_some() { Path::parse(name) } else { Path::parse(file_path(name)) };
        path.map_err(|_| Cause::InvalidName)
    }

    fn multipart(&self) -> Result<&dyn MultipartStore, Cause> {
        self.multipart.as_deref().ok_or_else(|| Cause::Unexpected("a directory has no parts".to_owned()))
    }

    /// Writes an object or a part. Returns the id of the part, or an empty string for an object.
    pub(crate) async fn write(
        &self,
        name: &str,
        target: WriteTarget<'_>,
        bytes: Bytes,
    ) -> Result<String, Cause> {
        let path = self.path(name)?;
        let mode = match target {
            WriteTarget::Object => PutMode::Overwrite,
            WriteTarget::NewObject => PutMode::Create,
            WriteTarget::Part { upload, number } => {
                let part =
                    self.multipart()?.put_part(&path, &upload.to_owned(), number, bytes.into()).await?;
                return Ok(part.content_id);
            }
        };
        self.objects.put_opts(&path, bytes.into(), mode.into()).await?;
        Ok(String::new())
    }

    /// Begins a multipart upload to a store that is a directory.
    pub(crate) async fn begin_file(&self, name: &str) -> Result<Box<dyn MultipartUpload>, Cause> {
        Ok(self.objects.put_multipart(&self.path(name)?).await?)
    }

    /// Returns the id of a new multipart upload.
    pub(crate) async fn begin(&self, name: &str) -> Result<String, Cause> {
        Ok(self.multipart()?.create_multipart(&self.path(name)?).await?)
    }

    pub(crate) async fn complete(&self, name: &str, upload: &str, parts: Vec<String>) -> Result<(), Cause> {
        let parts = parts.into_iter().map(|content_id| PartId { content_id }).collect();
        self.multipart()?.complete_multipart(&self.path(name)?, &upload.to_owned(), parts).await?;
        Ok(())
    }

    pub(crate) async fn abort(&self, name: &str, upload: &str) -> Result<(), Cause> {
        Ok(self.multipart()?.abort_multipart(&self.path(name)?, &upload.to_owned()).await?)
    }

    pub(crate) async fn head(&self, name: &str) -> Result<ObjectInfo, Cause> {
        Ok(ObjectInfo { name: name.to_owned(), ..object_info(&self.objects.head(&self.path(name)?).await?) })
    }

    async fn open(&self, name: &str, range: Option<Range<u64>>) -> Result<GetResult, Cause> {
        Ok(self.objects.get_opts(&self.path(name)?, GetOptions::new().with_range(range)).await?)
    }

    pub(crate) async fn get(&self, name: &str, max: u64) -> Result<Bytes, Cause> {
        let response = self.open(name, None).await?;
        let size = response.meta.size;
        if size > max {
            return Err(Cause::TooLarge { max, found: size });
        }
        Ok(receive(response, size, BytesMut::zeroed(size as usize)).await?.freeze())
    }

    /// Fills the end of `out` with a range of an object. An empty range needs no request.
    pub(crate) async fn read<B>(&self, name: &str, range: Range<u64>, out: B) -> Result<B, Cause>
    where
        B: AsMut<[u8]> + Send + 'static,
    {
        if range.is_empty() {
            return Ok(out);
        }
        receive(self.open(name, Some(range.clone())).await?, range.end - range.start, out).await
    }

    /// Downloads an object or a range without keeping it. Fails unless the bytes have this CRC-32C.
    pub(crate) async fn verify_crc(
        &self,
        name: &str,
        range: Option<Range<u64>>,
        crc: u32,
    ) -> Result<(), Cause> {
        let mut body = self.open(name, range).await?.into_stream();
        let mut actual_crc = 0;
        while let Some(bytes) = body.try_next().await? {
            actual_crc = crc32c::crc32c_append(actual_crc, &bytes);
        }
        if actual_crc == crc { Ok(()) } else { Err(Cause::Corrupted) }
    }

    pub(crate) async fn delete(&self, name: &str) -> Result<(), Cause> {
        Ok(self.objects.delete(&self.path(name)?).await?)
    }

    /// Lists the objects below a directory, page by page. `after` is only a hint that lets the store skip the
    /// names up to it, so the caller must still filter.
    pub(crate) fn list(
        &self,
        directory: &str,
        after: &str,
    ) -> Result<BoxStream<'static, Result<ObjectInfo, Cause>>, Cause> {
        let below = self.path(directory)?;
        let below = (!directory.is_empty()).then_some(&below);
        let objects = if after.is_empty() {
            self.objects.list(below)
        } else {
            self.objects.list_with_offset(below, &self.path(after)?)
        };
        Ok(objects.map_ok(|object| object_info(&object)).err_into().boxed())
    }

    /// Returns the subdirectories of a directory, each with a trailing slash.
    pub(crate) async fn directories(&self, directory: &str) -> Result<Vec<String>, Cause> {
        let path = self.path(directory)?;
        let listing = self.objects.list_with_delimiter((!directory.is_empty()).then_some(&path)).await?;
        Ok(listing.common_prefixes.iter().map(|name| format!("{name}/")).collect())
    }
}
