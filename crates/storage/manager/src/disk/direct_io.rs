//! Switches a file between direct I/O and the page cache.

use std::{fs::File, io};

use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};

/// Sets or clears `O_DIRECT`. Setting it fails if the file system does not support it.
pub(crate) fn set_direct(file: &File, direct: bool) -> io::Result<()> {
    let mut flags = fcntl_getfl(file)?;
    flags.set(OFlags::DIRECT, direct);
    Ok(fcntl_setfl(file, flags)?)
}
