//! Writes an object or one part of a multipart upload, and verifies that the object store has received
//! exactly those bytes.
//!
//! Sending a checksum is not enough, because some stores accept it and then ignore it. Before its first
//! write, a process therefore sends deliberately corrupted bytes to find out which checksum the store
//! enforces. If it enforces none, each object is read back after it is written.

use std::{
    fmt, io,
    sync::{Arc, atomic::Ordering},
};

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use md5::{Digest, Md5};
use reqwest::{StatusCode, header::HeaderValue};
use tracing::{info, warn};

use crate::{
    Store,
    client::WriteTarget,
    error::Cause,
    transport::{LARGE_BYTES, WRITE, WriteContext, is_outage},
};

/// Maximum number of attempts for a write that is large or arrives corrupted. After that, the whole upload
/// fails.
const MAX_ATTEMPTS: usize = 4;

const TEST_TEXT: &[u8] = b"- Ottla has tested the checksums of this store. The object can be deleted.\n";

/// How corruption of a write is detected, from the cheapest method to the most expensive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verification {
    /// The store is a directory, so the bytes do not pass through an HTTP server.
    FileSystem,
    /// The store rejects bytes that do not match the checksum selected in its options, by default CRC64NVME.
    Checksum,
    /// The store rejects bytes that do not match `Content-MD5`.
    Md5,
    /// The store accepts corrupt bytes, so the writer downloads them again to compare.
    ReadBack,
}

impl fmt::Display for Verification {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::FileSystem => "the file system",
            Self::Checksum => "the store's checksum",
            Self::Md5 => "MD5",
            Self::ReadBack => "reading them back",
        })
    }
}

/// Returns the extra parameters for the request that writes `bytes`.
async fn prepare(bytes: &Bytes, verification: Verification) -> Result<WriteContext, Cause> {
    if verification != Verification::Md5 {
        return Ok(WriteContext::default());
    }
    let bytes = bytes.clone();
    let digest = tokio::task::spawn_blocking(move || BASE64_STANDARD.encode(Md5::digest(&bytes)));
    let md5 = HeaderValue::try_from(digest.await.map_err(io::Error::other)?).map_err(io::Error::other)?;
    Ok(WriteContext { md5: Some(md5), ..WriteContext::default() })
}

impl Store {
    /// Returns how objects that are written with a single request are verified. The first call tests the
    /// store.
    pub(crate) async fn verification_of_objects(&self) -> Result<Verification, Cause> {
        let detect = || async {
            let verification = self.detect_verification(WriteTarget::Object).await?;
            // Ignore errors, because writes should work even if the bucket refuses deletions.
            drop(self.client.delete(&self.test_name).await);
            info!("Small uploads to {} are verified by {verification}", self.url);
            Ok(verification)
        };
        self.object_verification.get_or_try_init(detect).await.copied()
    }

    /// Returns how parts are verified. The first call tests the store.
    pub(crate) async fn verification_of_parts(&self) -> Result<Verification, Cause> {
        let detect = || async {
            let upload = self.client.begin(&self.test_name).await?;
            let verification =
                self.detect_verification(WriteTarget::Part { upload: &upload, number: 0 }).await;
            drop(self.client.abort(&self.test_name, &upload).await);
            verification.inspect(|verification| {
                info!("Multipart uploads to {} are verified by {verification}", self.url)
            })
        };
        self.part_verification.get_or_try_init(detect).await.copied()
    }

    /// Finds the first checksum with which the store rejects corrupt bytes and accepts intact ones.
    async fn detect_verification(&self, target: WriteTarget<'_>) -> Result<Verification, Cause> {
        let bytes = Bytes::from_static(TEST_TEXT);
        for verification in [Verification::Checksum, Verification::Md5] {
            let corrupt = WriteContext { is_corrupt: true, ..prepare(&bytes, verification).await? };
            let rejection_status = match self.send(&self.test_name, target, &bytes, corrupt).await {
                // The store has accepted corrupt bytes, so it does not enforce this checksum.
                (Ok(_), _) => continue,
                (Err(cause), status) if is_outage(status) => return Err(cause),
                (Err(_), status) => status,
            };
            match self.send(&self.test_name, target, &bytes, prepare(&bytes, verification).await?).await {
                (Ok(_), _) if rejection_status == Some(StatusCode::BAD_REQUEST) => return Ok(verification),
                // The first checksum is sent with every write, so a store that rejects it is unusable. MD5 is
                // optional, so in that case we can fall back to reading back.
                (Err(cause), status) if is_outage(status) || verification == Verification::Checksum => {
                    return Err(cause);
                }
                _ => {}
            }
        }
        Ok(Verification::ReadBack)
    }

    /// Makes one attempt, and also returns the status of its response. A large write first waits for the
    /// concurrency limit, and adjusts that limit according to its outcome.
    async fn send(
        &self,
        name: &str,
        target: WriteTarget<'_>,
        bytes: &Bytes,
        context: WriteContext,
    ) -> (Result<String, Cause>, Option<StatusCode>) {
        let permit = if bytes.len() < LARGE_BYTES { None } else { Some(self.large_writes.acquire(1).await) };
        let context = Arc::new(context);
        let result = WRITE.scope(Arc::clone(&context), self.client.write(name, target, bytes.clone())).await;
        match (&permit, &result) {
            (Some(_), Ok(_)) => self.large_writes.record_success(),
            (Some(_), Err(Cause::Timeout(_))) => self.large_writes.halve_limit(),
            _ => {}
        }
        let status = *context.status.lock();
        (result, status)
    }

    /// Writes bytes, and retries if they arrive corrupted. A large write is also retried after a timeout or
    /// an outage. Returns the id of the part, if the target is one.
    ///
    /// With [`Verification::ReadBack`], this reads back only a [`WriteTarget::Object`]. For the other
    /// targets, the caller must do so.
    pub(crate) async fn write(
        &self,
        name: &str,
        target: WriteTarget<'_>,
        bytes: Bytes,
    ) -> Result<String, Cause> {
        let is_part = matches!(target, WriteTarget::Part { .. });
        let verification = if is_part {
            Box::pin(self.verification_of_parts()).await?
        } else {
            Box::pin(self.verification_of_objects()).await?
        };
        let mut attempts = 1;
        loop {
            let (mut result, status) =
                self.send(name, target, &bytes, prepare(&bytes, verification).await?).await;
            if result.is_ok()
                && verification == Verification::ReadBack
                && matches!(target, WriteTarget::Object)
            {
                result = self.client.verify_crc(name, None, crc32c::crc32c(&bytes)).await.and(result);
            }
            let Err(cause) = &result else { return result };
            // A store that enforces a checksum rejects corrupt bytes with status 400.
            let is_corrupt = status == Some(StatusCode::BAD_REQUEST) || matches!(cause, Cause::Corrupted);
            let is_costly = is_part || bytes.len() >= LARGE_BYTES;
            let is_transient = is_outage(status) || status.is_some_and(|status| status.is_server_error());
            if attempts == MAX_ATTEMPTS || !(is_corrupt || is_costly && is_transient) {
                return result;
            }
            if attempts == 1 {
                warn!("Retrying a write to the bucket: {}", self.error("write", name, cause));
            }
            self.repeated_writes.fetch_add(1, Ordering::Relaxed);
            attempts += 1;
        }
    }
}
