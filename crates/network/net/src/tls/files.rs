//! Reads files with keys, certificates and revocation lists, and detects when they change.

use std::{
    fs::{self, File},
    io::{self, Read},
    time::SystemTime,
};

/// Maximum size of a file in bytes. For comparison, the CA certificates that browsers trust take about 250
/// kB.
const MAX_BYTES: u64 = 8 << 20;

/// Path, size and modification time of a file. A change means that the file must be read again.
pub(super) type FileState = (String, Option<(u64, SystemTime)>);

/// Returns the present state of each file.
pub(super) fn states<'a>(paths: impl IntoIterator<Item = &'a String>) -> Vec<FileState> {
    let state = |path: &String| {
        let metadata = fs::metadata(path).ok();
        (path.clone(), metadata.and_then(|metadata| Some((metadata.len(), metadata.modified().ok()?))))
    };
    paths.into_iter().map(state).collect()
}

/// Reads a file with keys, certificates or tokens.
///
/// # Errors
/// The file cannot be read, is larger than 8 MiB, or is not a regular file (reading a device or pipe might
/// never end).
pub fn read_file(path: &str) -> io::Result<Vec<u8>> {
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "it is not a regular file"));
    }
    let mut bytes = Vec::new();
    File::open(path)?.take(MAX_BYTES + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_BYTES {
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, "it is larger than 8 MiB"));
    }
    Ok(bytes)
}
