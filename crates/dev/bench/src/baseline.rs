//! Measures the minimum cost of receiving data and writing it to a file, which is a lower bound for any
//! broker on this machine.

use std::{
    fs::{File, OpenOptions},
    hint::black_box,
    io::{Read, Write},
    net::{TcpListener, TcpStream},
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::Path,
    time::{Duration, Instant},
};

use anyhow::Result;
use hdrhistogram::Histogram;
use rustix::fs::OFlags;

use crate::limits::thread_cpu;

const FRAME: usize = 1 << 20;
const TOTAL: usize = 1 << 30;
const PAGE: usize = 4096;

/// How the frames are written.
#[derive(Clone, Copy)]
pub enum WriteMode {
    Buffered,
    /// O_DIRECT from the receive buffer. No broker can do this, because record batches are not aligned.
    Direct,
    /// Buffered writes that overwrite existing blocks of a file. A log, in contrast, always writes new
    /// blocks.
    Overwrite,
    /// As `Buffered`, with an fdatasync after each frame. This is the cost of acks=all with one frame at a
    /// time.
    Synced,
}

impl WriteMode {
    pub const ALL: [(&str, Self); 4] = [
        ("buffered", Self::Buffered),
        ("O_DIRECT without a copy", Self::Direct),
        ("buffered over written blocks", Self::Overwrite),
        ("buffered, fdatasync", Self::Synced),
    ];

    fn open(self, path: &Path) -> Result<File> {
        let mut options = OpenOptions::new();
        options.create(true).truncate(true).write(true);
        if matches!(self, Self::Direct) {
            options.custom_flags(OFlags::DIRECT.bits().cast_signed());
        }
        let file = options.open(path)?;
        if matches!(self, Self::Overwrite) {
            let zeros = vec![0; FRAME];
            (0..TOTAL / FRAME).try_for_each(|n| file.write_all_at(&zeros, (n * FRAME) as u64))?;
            file.sync_all()?;
            rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed)?;
        }
        Ok(file)
    }

    fn write(self, file: &File, frame: &[u8], at: u64) -> Result<()> {
        file.write_all_at(frame, at)?;
        if matches!(self, Self::Synced) {
            file.sync_data()?;
        }
        Ok(())
    }
}

/// Measures a thread that receives frames of 1 MiB over loopback, checks their CRC and writes them. Returns
/// the thread's CPU seconds per GB.
pub fn produce(mode: WriteMode, path: &Path) -> Result<f64> {
    let file = mode.open(path)?;
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let addr = listener.local_addr()?;
    let sender = std::thread::spawn(move || -> Result<()> {
        let mut stream = TcpStream::connect(addr)?;
        let frame = vec![3u8; FRAME];
        (0..TOTAL / FRAME).try_for_each(|_| stream.write_all(&frame))?;
        Ok(())
    });
    let (mut stream, _) = listener.accept()?;
    // Alternate between two buffers, because a broker is still writing one frame when the next arrives.
    let mut buffers = [vec![0u8; FRAME + PAGE], vec![0u8; FRAME + PAGE]];
    let before = thread_cpu();
    for n in 0..TOTAL / FRAME {
        let buffer = &mut buffers[n % 2];
        let aligned = buffer.as_ptr().align_offset(PAGE);
        let frame = &mut buffer[aligned..aligned + FRAME];
        stream.read_exact(frame)?;
        black_box(crc32c::crc32c(frame));
        mode.write(&file, frame, (n * FRAME) as u64)?;
    }
    let used = thread_cpu() - before;
    sender.join().expect("the sender does not panic")?;
    Ok(used / (TOTAL as f64 / 1e9))
}

/// Measures the round-trip time over loopback by sending a 1 KiB request every millisecond, which gets a
/// 64-byte response. Returns p50 and p99 in ms.
pub fn round_trip() -> Result<(f64, f64)> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let mut stream = TcpStream::connect(listener.local_addr()?)?;
    let (mut served, _) = listener.accept()?;
    stream.set_nodelay(true)?;
    served.set_nodelay(true)?;
    let server = std::thread::spawn(move || -> Result<()> {
        let mut request = [0u8; 1024];
        while served.read_exact(&mut request).is_ok() {
            served.write_all(&request[..64])?;
        }
        Ok(())
    });
    let mut micros = Histogram::<u64>::new(3)?;
    let request = [7u8; 1024];
    let mut answer = [0u8; 64];
    for _ in 0..3000 {
        std::thread::sleep(Duration::from_millis(1));
        let started = Instant::now();
        stream.write_all(&request)?;
        stream.read_exact(&mut answer)?;
        micros.saturating_record(u64::try_from(started.elapsed().as_micros())?);
    }
    drop(stream);
    server.join().expect("the server does not panic")?;
    Ok((micros.value_at_quantile(0.5) as f64 / 1e3, micros.value_at_quantile(0.99) as f64 / 1e3))
}
