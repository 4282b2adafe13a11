//! What callers may expect of both implementations. This file is a module of each of them.

use std::{
    fs::{self, File},
    io::{ErrorKind, Read, Write},
    net::{TcpListener, TcpStream},
    sync::mpsc,
    thread,
    time::Duration,
};

use rustix::{
    io::Errno,
    process::{Resource, getrlimit},
};
use tempfile::NamedTempFile;
use tokio::time::timeout;

use super::*;

/// Timeout that only a hanging test reaches.
const HANGS: Duration = Duration::from_secs(60);
/// How long a test waits for something that must not happen.
const BRIEFLY: Duration = Duration::from_millis(150);

fn file_with(bytes: &[u8]) -> NamedTempFile {
    let mut file = NamedTempFile::new().expect("creates");
    file.write_all(bytes).expect("writes");
    file
}

/// Returns both ends of a connection. The first one does not block.
fn connection() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("binds");
    let near = TcpStream::connect(listener.local_addr().expect("is bound")).expect("connects");
    near.set_nonblocking(true).expect("is a socket");
    (near, listener.accept().expect("accepts").0)
}

#[test]
fn special_reads_return_the_bytes_or_an_error_that_callers_expect() {
    let file = file_with(b"0123456789");
    for read in [read_cached, read_uncached] {
        let mut out = [0; 4];
        match read(file.as_file(), &mut out, 3) {
            Ok(count) => assert_eq!(&out[..count], b"3456"),
            Err(errno) => assert!([Errno::OPNOTSUPP, Errno::INVAL, Errno::NOSYS].contains(&errno), "{errno}"),
        }
    }
    match open_direct(file.path()) {
        Ok(_) => assert_eq!(set_direct(file.as_file(), true).is_ok(), HAS_CACHE_CONTROL),
        Err(error) => assert_eq!(Errno::from_io_error(&error), Some(Errno::INVAL)),
    }
    set_direct(file.as_file(), false).expect("the page cache always works");
    assert!(CORRUPTION_ERRORS.contains(&Errno::IO) && !CORRUPTION_ERRORS.contains(&Errno::NOSPC));
}

#[test]
fn hints_change_neither_the_size_nor_the_bytes() {
    for bytes in [&b""[..], b"records"] {
        let named = file_with(bytes);
        let file = open_without_access_time(File::options().read(true).write(true), named.path());
        let file = file.expect("opens");
        reserve_space(&file, 1 << 20).expect("reserves");
        start_write_back(&file, 0).expect("starts");
        file.sync_data().expect("syncs");
        drop_cached_pages(&File::open(named.path()).expect("opens")).expect("needs no write access");
        prefetch(&file, 0, None);
        evict(&file, 0, std::num::NonZeroU64::MIN);
        assert_eq!(first_lost_block(&file), None);
        assert_eq!(fs::read(named.path()).expect("reads"), bytes);
    }
}

#[test]
fn durable_write_is_synced() {
    let named = file_with(b"0123456789");
    let file = open_for_durable_writes(named.path()).expect("opens");
    write_durably(&file, b"ab", 4).expect("writes");
    assert_eq!(fs::read(named.path()).expect("reads"), b"0123ab6789");

    // This device accepts all writes, but no sync. So either the call fails, or the kernel has the flag.
    let null = open_for_durable_writes("/dev/null".as_ref()).expect("opens");
    let flags = rustix::fs::fcntl_getfl(&null).expect("is open").bits().cast_signed();
    assert!(write_durably(&null, b"ab", 0).is_err() || flags & libc::O_DSYNC != 0);
}

#[test]
fn refuses_a_lock_while_another_descriptor_has_it() {
    let first = file_with(b"");
    try_lock(first.as_file()).expect("locks");
    assert_eq!(try_lock(&first.reopen().expect("opens")), Err(Errno::AGAIN));
}

#[test]
fn sends_each_byte_of_a_range_once_when_the_socket_fills_up() {
    let bytes: Vec<u8> = (0..1_000_000_u32).map(|at| (at % 251) as u8).collect();
    let file = file_with(&bytes);
    let (near, mut far) = connection();
    rustix::net::sockopt::set_socket_send_buffer_size(&near, 50_000).expect("sets");
    let mut received = Vec::new();
    let mut position = 7;
    let mut was_full = false;
    while position < 999_000 {
        let left = 999_000 - position as usize;
        match send_file(&near, file.as_file(), &mut position, left) {
            Ok(sent) => assert!(sent > 0 && position as usize == 999_000 - left + sent),
            Err(error) => {
                assert_eq!(error.kind(), ErrorKind::WouldBlock);
                was_full = true;
                let unread = position - 7 - received.len() as u64;
                (&mut far).take(unread).read_to_end(&mut received).expect("receives");
            }
        }
    }
    assert_eq!(send_file(&near, file.as_file(), &mut 1_000_000, 10).expect("the file ends"), 0);
    drop(near);
    far.read_to_end(&mut received).expect("receives");
    assert!(was_full && received == bytes[7..999_000]);
}

#[test]
fn connection_works_with_all_options() {
    let (mut near, mut far) = connection();
    set_receive_low_water_mark(&near, 100).expect("sets");
    limit_unsent_bytes(&near, 16 << 10).expect("sets");
    set_unacknowledged_timeout(&near, HANGS).expect("sets");
    assert_eq!(unacknowledged_bytes(&near).ok(), HAS_TCP_TUNING.then_some(0));
    assert_eq!(set_congestion_control(&near, "reno").is_ok(), HAS_TCP_TUNING);
    assert_eq!(congestion_control(&near).ok().as_deref(), HAS_TCP_TUNING.then_some("reno"));
    set_corked(&near, true).expect("sets");
    near.write_all(b"x").expect("sends");
    set_corked(&near, false).expect("sets");
    far.read_exact(&mut [0]).expect("receives");
}

#[tokio::test]
async fn notices_a_close_behind_unread_bytes() {
    let (near, mut far) = connection();
    let near = tokio::net::TcpStream::from_std(near).expect("registers");
    far.write_all(b"unread").expect("sends");
    let mut closed = std::pin::pin!(wait_peer_closed(&near));
    timeout(BRIEFLY, &mut closed).await.expect_err("the connection is open");
    drop(far);
    timeout(HANGS, closed).await.expect("the connection is closed");
    assert_eq!(near.try_read(&mut [0; 10]).expect("the bytes are still there"), 6);
}

#[test]
fn timer_fires_once_for_its_last_setting() {
    let timer: &Timer = Box::leak(Box::new(Timer::new().expect("creates")));
    timer.set(Duration::from_millis(1));
    timer.set(Duration::ZERO);
    let (fire, fired) = mpsc::channel();
    thread::spawn(move || {
        loop {
            timer.wait();
            fire.send(()).expect("the test waits");
        }
    });
    fired.recv_timeout(BRIEFLY).expect_err("it was stopped");
    timer.set(10 * HANGS);
    fired.recv_timeout(BRIEFLY).expect_err("it is not due");
    timer.set(Duration::from_millis(1));
    fired.recv_timeout(HANGS).expect("it is due");
    fired.recv_timeout(BRIEFLY).expect_err("it fires only once");
}

#[test]
fn knows_the_resources_of_the_process() {
    limit_allocator_arenas(64);
    assert!(memory_limits().machine.is_some_and(|bytes| bytes > 100 << 20));
    let files = getrlimit(Resource::Nofile);
    let order = |limit: Option<u64>| limit.unwrap_or(u64::MAX);
    assert!((order(files.current)..=order(files.maximum)).contains(&order(highest_open_files_limit())));

    let read_before = thread_disk_read_bytes();
    let usage = process_usage();
    assert!(usage.cpu_seconds.is_some() && usage.open_files >= Some(3), "{usage:?}");
    assert_eq!(usage.max_open_files, files.current);
    assert!(usage.disk_read_bytes >= read_before, "{usage:?}");

    // Kerberos changes the environment, which is safe only if the threads can be counted.
    let threads = thread::spawn(thread_count).join().expect("counts");
    assert!(threads.map_or(KERBEROS_LIBRARY.is_none(), |count| count >= 2), "{threads:?}");
}
