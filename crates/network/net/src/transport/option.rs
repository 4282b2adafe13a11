//! Socket system calls for which no library has a safe wrapper (ADR 0022 and 0046).

use std::{
    io,
    os::fd::{AsFd, AsRawFd},
};

use libc::c_int;

/// Sets a socket option. The value must not contain pointers.
#[expect(unsafe_code, reason = "no library has a safe call for this; see SAFETY")]
pub(crate) fn set_option(socket: &impl AsFd, level: c_int, name: c_int, value: &[u8]) -> io::Result<()> {
    let socket = socket.as_fd().as_raw_fd();
    let length = libc::socklen_t::try_from(value.len()).map_err(io::Error::other)?;
    // SAFETY: the kernel reads `length` bytes of `value` only during the call, and `socket` is open.
    let done = unsafe { libc::setsockopt(socket, level, name, value.as_ptr().cast(), length) };
    if done < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Returns the number of written bytes that the other machine has not acknowledged yet (ADR 0046).
#[expect(unsafe_code, reason = "no library has a safe call for this; see SAFETY")]
pub(crate) fn unacknowledged_bytes(socket: &impl AsFd) -> io::Result<u64> {
    let mut bytes: c_int = 0;
    // SAFETY: the kernel writes one `c_int` to `bytes` during the call, and `socket` is open.
    let done = unsafe { libc::ioctl(socket.as_fd().as_raw_fd(), libc::TIOCOUTQ, &raw mut bytes) };
    if done < 0 { Err(io::Error::last_os_error()) } else { Ok(bytes.unsigned_abs().into()) }
}
