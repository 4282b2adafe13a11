//! Checks that a store works, by trying each kind of request that brokers make.

use bytes::Bytes;
use futures::future::BoxFuture;

use crate::{Bucket, BucketError, BufferPool, Verification, client::WriteTarget, error::Cause};

const TEXT: &[u8] = b"Ottla has tried this store. The object can be deleted.\n";

/// The capabilities that a successful probe has detected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreCapabilities {
    /// How objects that are written with a single request are verified.
    pub objects: Verification,
    /// How multipart uploads are verified.
    pub parts: Verification,
    /// True if the store refuses to create an object that exists.
    pub has_conditional_writes: bool,
}

impl Bucket {
    /// Writes, reads, lists and deletes a test object in the directory `unique` below the prefix. The object
    /// is also written as a multipart upload with two parts.
    ///
    /// # Errors
    /// The first step that fails or returns a wrong result.
    pub fn probe<'a>(&'a self, unique: &'a str) -> BoxFuture<'a, Result<StoreCapabilities, BucketError>> {
        Box::pin(async move {
            let directory = format!("{}{unique}/", self.prefix);
            let name = format!("{directory}probe");
            self.create(&name, Bytes::from_static(TEXT)).await?;
            let tried = self.try_object(&directory, &name).await;
            let deleted = self.delete(&[name.as_str()]).await;
            tried.and_then(|capabilities| deleted.map(|()| capabilities))
        })
    }

    async fn try_object(&self, directory: &str, name: &str) -> Result<StoreCapabilities, BucketError> {
        let store = &self.store;
        self.expect_text(name, 0).await?;
        if !self.list(directory).await?.iter().any(|object| object.name == name) {
            let cause = Cause::Unexpected("the listing lacks the new object".to_owned());
            return Err(store.error("list", name, &cause));
        }
        let second_create =
            store.with_timeout(store.write(name, WriteTarget::NewObject, Bytes::from_static(TEXT))).await;

        // Pad the object so that the text spans the boundary between two parts.
        let padding = store.part_bytes() - TEXT.len() / 2;
        let mut upload = self.upload(name);
        upload.write(&vec![b' '; padding]).await?;
        upload.write(TEXT).await?;
        upload.finish().await?;
        self.expect_text(name, padding as u64).await?;
        Ok(StoreCapabilities {
            objects: store.request("write", name, store.verification_of_objects()).await?,
            parts: store.request("write", name, store.verification_of_parts()).await?,
            has_conditional_writes: matches!(second_create, Err(Cause::Exists)),
        })
    }

    async fn expect_text(&self, name: &str, at: u64) -> Result<(), BucketError> {
        let contents = self.read_pooled(name, at..at + TEXT.len() as u64, &BufferPool::new(0)).await?;
        if contents == TEXT { Ok(()) } else { Err(self.store.error("read", name, &Cause::Corrupted)) }
    }
}
