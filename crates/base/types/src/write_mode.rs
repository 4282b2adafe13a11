//! The write mode. It is outside of `ottla-config`, so that a new key does not rebuild `ottla-storage`.

/// How an append reaches the kernel: `ottla.log.write.mode`. In both modes the bytes have left the process
/// when the append returns, so they survive a kill.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WriteMode {
    /// Through the page cache. The kernel decides when to write the pages to the disk.
    #[default]
    Buffered,
    /// `RWF_DONTCACHE` (Linux 6.14) for appends of 256 KiB and more: the kernel writes the pages at once and
    /// then frees them. Falls back to `Buffered` if the kernel or the file system does not support it.
    DontCache,
}
