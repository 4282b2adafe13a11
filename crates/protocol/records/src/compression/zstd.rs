//! Zstandard (KIP-110), with the streaming contexts of libzstd.
//!
//! Each frame says which window its decoder needs, and libzstd allocates the window before it decompresses
//! the first byte. Levels up to 19 need 8 MiB. Level 22 needs 128 MiB, even for small batches. Frames with
//! larger windows than 8 MiB are decompressed in one piece instead, into a buffer that grows with the real
//! size.

use std::{cell::RefCell, fmt, sync::Mutex};

use zstd::zstd_safe::{self, CCtx, CParameter, DCtx, DParameter, InBuffer, OutBuffer, ResetDirective};

use super::{Buffer, DecompressError, memory::Cached, pool::CHUNK};

/// Maximum size in bytes of a context that a thread caches. Larger contexts are shared or freed.
const MAX_CACHED_CONTEXT_BYTES: usize = 4 << 20;
/// Maximum window of a frame that is streamed, in bytes and as a power of two. Others are decompressed in one
/// piece.
const WINDOW_MAX: u64 = 1 << WINDOW_LOG_MAX;
const WINDOW_LOG_MAX: u32 = 23;
/// Highest compression level whose window fits into `WINDOW_MAX`.
const SMALL_WINDOW_LEVEL: i32 = 19;
/// Maximum decompressed size of a frame with a larger window, in bytes. Larger frames are refused.
const MAX_WHOLE_FRAME_BYTES: usize = 48 << 20;
const FRAME_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
/// libzstd's error code if the output buffer is too small. Functions return it negated.
const OUTPUT_TOO_SMALL: usize = 70usize.wrapping_neg();

const CORRUPT: DecompressError = DecompressError::Corrupt("the zstd bytes are malformed");

/// Maximum number of contexts in `LARGE_DECODERS`. Further ones are freed.
const SHARED_MAX: usize = 2;

/// Decoder contexts with large windows. All threads share them, because glibc would keep a freed window in
/// the arena of every thread that ever allocated one.
static LARGE_DECODERS: Mutex<Vec<Cached<DCtx<'static>>>> = Mutex::new(Vec::new());

thread_local! {
    static DECODER: RefCell<Option<Cached<DCtx<'static>>>> = const { RefCell::new(None) };
    static ENCODER: RefCell<Option<Cached<CCtx<'static>>>> = const { RefCell::new(None) };
}

/// Decompresses a payload of one or more frames.
pub(super) struct Decoder<'a> {
    input: &'a [u8],
    context: Option<DCtx<'static>>,
    /// True between two frames, where a payload may end.
    at_boundary: bool,
    /// Maximum decompressed size in bytes of a frame with a large window.
    limit: usize,
}

impl fmt::Debug for Decoder<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("zstd::Decoder").field("left", &self.input.len()).finish_non_exhaustive()
    }
}

impl<'a> Decoder<'a> {
    pub(super) fn new(input: &'a [u8], limit: usize) -> Self {
        let cached = DECODER.try_with(|slot| slot.borrow_mut().take()).ok().flatten();
        let mut context = cached.map_or_else(DCtx::create, Cached::into_value);
        // Neither call can fail. The first one ends any open frame, and the value of the second is valid.
        let _ = context.reset(ResetDirective::SessionOnly);
        let _ = context.set_parameter(DParameter::WindowLogMax(WINDOW_LOG_MAX));
        Self { input, context: Some(context), at_boundary: true, limit: limit.min(MAX_WHOLE_FRAME_BYTES) }
    }

    pub(super) fn fill(&mut self, out: &mut Buffer) -> Result<bool, DecompressError> {
        loop {
            if self.at_boundary {
                if self.input.is_empty() {
                    return Ok(false);
                }
                if window(self.input) > WINDOW_MAX {
                    if self.decompress_whole_frame(out)? {
                        return Ok(true);
                    }
                    continue;
                }
                if window(self.input) > MAX_CACHED_CONTEXT_BYTES as u64 / 2 {
                    self.take_large_context();
                }
            }
            let context = self.context.as_mut().expect("present until drop");
            let mut source = InBuffer::around(self.input);
            let mut target = OutBuffer::around(out.spare_capacity(CHUNK));
            let hint = context.decompress_stream(&mut target, &mut source).map_err(|_| CORRUPT)?;
            let read = source.pos();
            let produced = target.pos();
            out.mark_produced(produced);
            self.input = &self.input[read..];
            // libzstd returns 0 once a frame is completely decoded and flushed.
            self.at_boundary = hint == 0;
            if produced > 0 {
                return Ok(true);
            }
            if read == 0 && !self.at_boundary {
                return Err(DecompressError::Truncated);
            }
        }
    }

    /// Replaces a small context by one from `LARGE_DECODERS`, if there is one, to reuse its window.
    fn take_large_context(&mut self) {
        if self.context.as_ref().is_some_and(|own| own.sizeof() <= MAX_CACHED_CONTEXT_BYTES)
            && let Some(cached) = LARGE_DECODERS.lock().ok().and_then(|mut shared| shared.pop())
        {
            // Its last user may have stopped within a frame.
            let _ = self.context.insert(cached.into_value()).reset(ResetDirective::SessionOnly);
        }
    }

    /// Decompresses the next frame in one piece.
    fn decompress_whole_frame(&mut self, out: &mut Buffer) -> Result<bool, DecompressError> {
        let size =
            zstd_safe::find_frame_compressed_size(self.input).map_err(|_| DecompressError::Truncated)?;
        let (frame, rest) = self.input.split_at_checked(size).ok_or(DecompressError::Truncated)?;
        let context = self.context.as_mut().expect("present until drop");
        let mut capacity = frame.len().saturating_mul(4).max(CHUNK).min(self.limit);
        loop {
            match context.decompress(&mut out.spare_capacity(capacity)[..capacity], frame) {
                Ok(produced) => {
                    out.mark_produced(produced);
                    self.input = rest;
                    return Ok(produced > 0);
                }
                Err(OUTPUT_TOO_SMALL) if capacity < self.limit => capacity = (capacity * 2).min(self.limit),
                Err(OUTPUT_TOO_SMALL) => return Err(DecompressError::TooLarge(self.limit)),
                Err(_) => return Err(CORRUPT),
            }
        }
    }
}

/// Returns the largest window of the frames that are streamed, in bytes.
pub(super) fn largest_window(input: &[u8]) -> usize {
    let frames = std::iter::successors(Some(input), |rest| {
        rest.get(zstd_safe::find_frame_compressed_size(rest).ok()?.max(1)..)
    });
    frames.map(window).filter(|window| *window <= WINDOW_MAX).max().unwrap_or(0) as usize
}

/// Returns the window of the frame at the start of `input`, in bytes (RFC 8878, 3.1.1.1). 0 if there is no
/// frame.
fn window(input: &[u8]) -> u64 {
    let Some(&[flags, first, ..]) = input.strip_prefix(&FRAME_MAGIC) else {
        return 0;
    };
    if flags & 0x20 == 0 {
        let base = 1u64 << (10 + (first >> 3));
        return base + base / 8 * u64::from(first & 7);
    }
    // A single segment has no window field. Its window is the content size, which follows the dictionary id.
    let dictionary = [0, 1, 2, 4][usize::from(flags & 3)];
    let len = 1 << (flags >> 6);
    let Some(size) = input.get(5 + dictionary..5 + dictionary + len) else { return 0 };
    size.iter().rev().fold(0, |value, byte| value << 8 | u64::from(*byte))
}

impl Drop for Decoder<'_> {
    fn drop(&mut self) {
        let Some(context) = self.context.take() else { return };
        let size = context.sizeof();
        if size <= MAX_CACHED_CONTEXT_BYTES {
            let _ = DECODER.try_with(|slot| *slot.borrow_mut() = Cached::new(context, size));
        } else if let Ok(mut shared) = LARGE_DECODERS.lock()
            && shared.len() < SHARED_MAX
        {
            shared.extend(Cached::new(context, size));
        }
    }
}

/// Compresses into one frame.
pub(super) struct Encoder {
    pub(super) out: Vec<u8>,
    context: CCtx<'static>,
}

impl fmt::Debug for Encoder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("zstd::Encoder").field("written", &self.out.len()).finish_non_exhaustive()
    }
}

impl Encoder {
    pub(super) fn new(level: Option<i32>, out: Vec<u8>) -> Self {
        let cached = ENCODER.try_with(|slot| slot.borrow_mut().take()).ok().flatten();
        let mut context = cached.map_or_else(CCtx::create, Cached::into_value);
        let _ = context.reset(ResetDirective::SessionAndParameters);
        let _ = context
            .set_parameter(CParameter::CompressionLevel(level.unwrap_or(zstd::DEFAULT_COMPRESSION_LEVEL)));
        if level.is_some_and(|level| level > SMALL_WINDOW_LEVEL) {
            // With a larger window, our own decoder could refuse the frame.
            let _ = context.set_parameter(CParameter::WindowLog(WINDOW_LOG_MAX));
        }
        Self { out, context }
    }

    pub(super) fn write(&mut self, input: &[u8]) {
        let mut source = InBuffer::around(input);
        while source.pos() < input.len() {
            self.out.reserve(CHUNK);
            let at = self.out.len();
            let mut target = OutBuffer::around_pos(&mut self.out, at);
            self.context.compress_stream(&mut target, &mut source).expect("a new context accepts any input");
        }
    }

    pub(super) fn finish(mut self) -> Vec<u8> {
        loop {
            self.out.reserve(CHUNK);
            let at = self.out.len();
            let mut target = OutBuffer::around_pos(&mut self.out, at);
            let left =
                self.context.end_stream(&mut target).expect("a context without errors can end its frame");
            if left == 0 {
                break;
            }
        }
        let size = self.context.sizeof();
        if size <= MAX_CACHED_CONTEXT_BYTES {
            let _ = ENCODER.try_with(|slot| *slot.borrow_mut() = Cached::new(self.context, size));
        }
        self.out
    }
}
