//! Writes an object or a part, and makes sure that the store has exactly its bytes.
//!
//! Some stores accept a checksum, and ignore it. So a process first sends damaged bytes on purpose.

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
    client::Target,
    error::Cause,
    transport::{LARGE_BYTES, WRITE, Write},
};

/// Maximum number of attempts of a damaged or large write. Then the whole upload fails.
const MAX_ATTEMPTS: usize = 4;

const TEST_TEXT: &[u8] = b"- Ottla has tested the checksums of this store. The object can be deleted.\n";

/// The way to find damage in a write, the cheapest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verification {
    /// The store is a directory, so the bytes pass no HTTP server.
    FileSystem,
    /// The store refuses bytes that differ from the checksum of its options, by default CRC64NVME.
    Checksum,
    /// The store refuses bytes that differ from `Content-MD5`.
    Md5,
    /// The store accepts damaged bytes, so the writer downloads them again.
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

/// Returns the additions to the request that writes `bytes`.
async fn prepare(bytes: &Bytes, verification: Verification) -> Result<Write, Cause> {
    if verification != Verification::Md5 {
        return Ok(Write::default());
    }
    let bytes = bytes.clone();
    let digest = tokio::task::spawn_blocking(move || BASE64_STANDARD.encode(Md5::digest(&bytes)));
    let md5 = HeaderValue::try_from(digest.await.map_err(io::Error::other)?).map_err(io::Error::other)?;
    Ok(Write { md5: Some(md5), ..Write::default() })
}

impl Store {
    /// Returns the verification of objects that have one request. The first call tests the store.
    pub(crate) async fn verification_of_objects(&self) -> Result<Verification, Cause> {
        let learn = || async {
            let found = self.test(Target::Object).await?;
            // Writes work even if the bucket refuses deletions.
            drop(self.client.delete(&self.test_name).await);
            info!("Small uploads to {} are verified by {found}", self.url);
            Ok(found)
        };
        self.of_objects.get_or_try_init(learn).await.copied()
    }

    /// Returns the verification of parts. The first call tests the store.
    pub(crate) async fn verification_of_parts(&self) -> Result<Verification, Cause> {
        let learn = || async {
            let upload = self.client.begin(&self.test_name).await?;
            let found = self.test(Target::Part { upload: &upload, number: 0 }).await;
            drop(self.client.abort(&self.test_name, &upload).await);
            found.inspect(|found| info!("Multipart uploads to {} are verified by {found}", self.url))
        };
        self.of_parts.get_or_try_init(learn).await.copied()
    }

    /// Finds the first checksum with which the store refuses damaged bytes, and accepts intact ones.
    async fn test(&self, target: Target<'_>) -> Result<Verification, Cause> {
        let bytes = Bytes::from_static(TEST_TEXT);
        for verification in [Verification::Checksum, Verification::Md5] {
            let damaged = Write { is_damaged: true, ..prepare(&bytes, verification).await? };
            let refusal = match self.send(&self.test_name, target, &bytes, damaged).await {
                (Ok(_), _) => continue,
                (Err(cause), status) if is_outage(status) => return Err(cause),
                (Err(_), status) => status,
            };
            match self.send(&self.test_name, target, &bytes, prepare(&bytes, verification).await?).await {
                (Ok(_), _) if refusal == Some(StatusCode::BAD_REQUEST) => return Ok(verification),
                // Every write has the first checksum, but MD5 can be left out.
                (Err(cause), status) if is_outage(status) || verification == Verification::Checksum => {
                    return Err(cause);
                }
                _ => {}
            }
        }
        Ok(Verification::ReadBack)
    }

    /// Makes one attempt, and also returns the status of its response. Large writes take turns.
    async fn send(
        &self,
        name: &str,
        target: Target<'_>,
        bytes: &Bytes,
        write: Write,
    ) -> (Result<String, Cause>, Option<StatusCode>) {
        let pass = if bytes.len() < LARGE_BYTES { None } else { Some(self.link.enter(1).await) };
        let write = Arc::new(write);
        let result = WRITE.scope(Arc::clone(&write), self.client.write(name, target, bytes.clone())).await;
        match (&pass, &result) {
            (Some(_), Ok(_)) => self.link.widen(),
            (Some(_), Err(Cause::Timeout(_))) => self.link.narrow(),
            _ => {}
        }
        let status = *write.status.lock();
        (result, status)
    }

    /// Writes bytes, again if they arrive damaged. Also repeats a large write after a timeout or an outage.
    /// Returns the id of a part. The caller must read back parts and new objects, if the store needs that.
    pub(crate) async fn write(&self, name: &str, target: Target<'_>, bytes: Bytes) -> Result<String, Cause> {
        let is_part = matches!(target, Target::Part { .. });
        let verification = if is_part {
            Box::pin(self.verification_of_parts()).await?
        } else {
            Box::pin(self.verification_of_objects()).await?
        };
        let mut attempts = 1;
        loop {
            let (mut result, status) =
                self.send(name, target, &bytes, prepare(&bytes, verification).await?).await;
            if result.is_ok() && verification == Verification::ReadBack && matches!(target, Target::Object) {
                result = self.client.compare(name, None, crc32c::crc32c(&bytes)).await.and(result);
            }
            let Err(cause) = &result else { return result };
            let is_damaged = status == Some(StatusCode::BAD_REQUEST) || matches!(cause, Cause::Changed);
            let is_costly = is_part || bytes.len() >= LARGE_BYTES;
            let may_pass = is_outage(status) || status.is_some_and(|status| status.is_server_error());
            if attempts == MAX_ATTEMPTS || !(is_damaged || is_costly && may_pass) {
                return result;
            }
            if attempts == 1 {
                warn!("A write to the bucket is repeated: {}", self.error("write", name, cause));
            }
            self.repeated_writes.fetch_add(1, Ordering::Relaxed);
            attempts += 1;
        }
    }
}

/// True if a failure says nothing about the request. Some stores answer damaged bytes with status 500.
fn is_outage(status: Option<StatusCode>) -> bool {
    status.is_none_or(|status| matches!(status.as_u16(), 408 | 429 | 502..=504))
}
