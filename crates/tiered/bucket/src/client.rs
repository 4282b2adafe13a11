//! Requests to a store. The caller sets the deadlines.

use std::{
    io::{self, Read, Seek, SeekFrom},
    ops::Range,
    sync::Arc,
};

use bytes::{Bytes, BytesMut};
use futures::{StreamExt, TryStreamExt, stream::BoxStream};
use object_store::{
    GetOptions, GetResult, GetResultPayload, MultipartUpload, ObjectStore, ObjectStoreExt, path::Path,
};

use crate::{Listed, error::Cause};

/// The client of a store.
pub(crate) struct Client(pub(crate) Arc<dyn ObjectStore>);

/// Keeps the name as it is. `Path::from` would escape some characters, unlike Kafka's plug-in.
fn path(name: &str) -> Result<Path, Cause> {
    Path::parse(name).map_err(|_| Cause::Name)
}

/// Appends a body of exactly `expected` bytes.
async fn receive(answer: GetResult, expected: u64, mut out: BytesMut) -> Result<BytesMut, Cause> {
    Cause::check_size(expected, answer.range.end.saturating_sub(answer.range.start))?;
    out.reserve(expected as usize);
    if let GetResultPayload::File(mut file, _) = answer.payload {
        // The library would read into new memory, whose first use costs more than the read.
        let read = move || {
            let mut out = Vec::from(out);
            file.seek(SeekFrom::Start(answer.range.start))?;
            let found = file.take(expected).read_to_end(&mut out)?;
            Cause::check_size(expected, found as u64).map(|()| Bytes::from(out).into())
        };
        return tokio::task::spawn_blocking(read).await.map_err(io::Error::other)?;
    }
    let mut body = answer.into_stream();
    let mut found = 0;
    while let Some(bytes) = body.try_next().await? {
        found += bytes.len() as u64;
        if found > expected {
            break;
        }
        out.extend_from_slice(&bytes);
    }
    Cause::check_size(expected, found).map(|()| out)
}

impl Client {
    pub(crate) async fn put(&self, name: &str, bytes: Bytes) -> Result<(), Cause> {
        self.0.put(&path(name)?, bytes.into()).await?;
        Ok(())
    }

    pub(crate) async fn begin(&self, name: &str) -> Result<Box<dyn MultipartUpload>, Cause> {
        Ok(self.0.put_multipart(&path(name)?).await?)
    }

    /// Fails unless the store reports this size in bytes.
    pub(crate) async fn check_size(&self, name: &str, expected: u64) -> Result<(), Cause> {
        Cause::check_size(expected, self.0.head(&path(name)?).await?.size)
    }

    pub(crate) async fn get(&self, name: &str, max: u64) -> Result<Bytes, Cause> {
        let answer = self.0.get_opts(&path(name)?, GetOptions::new()).await?;
        let found = answer.meta.size;
        if found > max {
            return Err(Cause::TooLarge { max, found });
        }
        Ok(receive(answer, found, BytesMut::new()).await?.freeze())
    }

    pub(crate) async fn read(&self, name: &str, range: Range<u64>, out: BytesMut) -> Result<BytesMut, Cause> {
        let expected = range.end - range.start;
        let answer = self.0.get_opts(&path(name)?, GetOptions::new().with_range(Some(range))).await?;
        receive(answer, expected, out).await
    }

    pub(crate) async fn delete(&self, name: &str) -> Result<(), Cause> {
        Ok(self.0.delete(&path(name)?).await?)
    }

    /// Lists the objects below a directory, page by page.
    pub(crate) fn list(&self, directory: &str) -> Result<BoxStream<'static, Result<Listed, Cause>>, Cause> {
        let path = path(directory)?;
        let objects = self.0.list((!directory.is_empty()).then_some(&path)).map_err(Cause::Store);
        Ok(objects.map_ok(|object| Listed { name: object.location.to_string(), size: object.size }).boxed())
    }
}
