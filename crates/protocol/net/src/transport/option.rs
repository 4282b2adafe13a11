//! Sets options of sockets that no library has a safe call for (ADR 0022 and 0023).

use std::{
    io,
    os::fd::{AsFd, AsRawFd},
};

use libc::c_int;

/// Sets an option whose value has no pointers.
#[expect(unsafe_code, reason = "no library has a safe call for this; see SAFETY")]
pub(super) fn set_option(socket: &impl AsFd, level: c_int, name: c_int, value: &[u8]) -> io::Result<()> {
    let socket = socket.as_fd().as_raw_fd();
    let length = libc::socklen_t::try_from(value.len()).map_err(io::Error::other)?;
    // SAFETY: the kernel reads `length` bytes of `value` only during the call, and `socket` is open.
    let done = unsafe { libc::setsockopt(socket, level, name, value.as_ptr().cast(), length) };
    if done < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}
