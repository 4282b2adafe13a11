//! Tests of all codecs: round trips, limits, and malformed input, which must never panic.

use proptest::prelude::*;

use super::*;

const ALL: [Codec; 5] = [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];

fn text(len: usize) -> Vec<u8> {
    (0..len).map(|i| b"the same words again and again "[(i * i / 7 + i) % 31]).collect()
}

#[test]
fn round_trips_whole_and_in_pieces() {
    for codec in ALL {
        for len in [0, 1, 100, 32 << 10, (64 << 10) - 1, 64 << 10, 300_000] {
            let input = text(len);
            let compressed = compress(codec, None, &input);
            assert_eq!(decompress(codec, &compressed, len), Ok(input.clone()), "{codec} {len}");
            let mut pieces = Encoder::new(codec, None, b"head".to_vec());
            input.chunks(1000).for_each(|piece| pieces.write(piece));
            let pieces = pieces.finish();
            assert_eq!(decompress(codec, &pieces[4..], len), Ok(input), "{codec} {len}");
        }
    }
}

#[test]
fn compresses_better_at_higher_levels() {
    let input = text(100_000);
    let size = |codec, level| compress(codec, Some(level), &input).len();
    assert!(size(Codec::Gzip, 9) < size(Codec::Gzip, 1));
    assert!(size(Codec::Zstd, 19) < size(Codec::Zstd, -5));
    for (codec, level) in
        [(Codec::Gzip, -1), (Codec::Gzip, 99), (Codec::Zstd, 22), (Codec::Lz4, 17), (Codec::Snappy, 1)]
    {
        let compressed = compress(codec, Some(level), &input);
        assert_eq!(decompress(codec, &compressed, 100_000).as_deref(), Ok(&input[..]));
    }
}

#[test]
fn uses_high_compression_unless_the_lz4_level_is_9() {
    let words = (0..40_000_u64).flat_map(|i| format!("word{} ", i * i % 1009).into_bytes());
    let input: Vec<u8> = words.take(200_000).collect();
    let fast = compress(Codec::Lz4, None, &input);
    assert!(compress(Codec::Lz4, Some(9), &input) == fast);
    for level in [3, 8, 10, 17] {
        let high = compress(Codec::Lz4, Some(level), &input);
        assert!(high.len() < fast.len(), "{level}");
        assert!(decompress(Codec::Lz4, &high, input.len()).as_ref() == Ok(&input), "{level}");
    }
    let short = compress(Codec::Lz4, Some(1), b"a");
    assert_eq!(decompress(Codec::Lz4, &short, 1).as_deref(), Ok(&b"a"[..]));
}

#[test]
fn stops_bombs_at_limit() {
    let zeros = vec![0; 8 << 20];
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let bomb = compress(codec, None, &zeros);
        assert_eq!(decompress(codec, &bomb, 1 << 20), Err(DecompressError::TooLarge(1 << 20)));
    }
    // A raw snappy block that claims 4 GiB, and an LZ4 block larger than its frame allows.
    let claim = [0xff, 0xff, 0xff, 0xff, 0x0f, 0, 0];
    assert!(matches!(decompress(Codec::Snappy, &claim, usize::MAX), Err(DecompressError::Corrupt(_))));
    let mut frame = compress(Codec::Lz4, None, b"");
    frame.truncate(frame.len() - 4);
    frame.extend_from_slice(&0x7fff_ffffu32.to_le_bytes());
    assert!(matches!(decompress(Codec::Lz4, &frame, usize::MAX), Err(DecompressError::Corrupt(_))));
}

#[test]
fn limits_memory_when_zstd_window_is_large() {
    use ::zstd::zstd_safe::{CCtx, CParameter, InBuffer, OutBuffer};
    let frame = |window_log, input: &[u8]| {
        let mut context = CCtx::create();
        context.set_parameter(CParameter::WindowLog(window_log)).expect("a window");
        let mut out = vec![0; input.len() + 1000];
        let mut target = OutBuffer::around(&mut out[..]);
        // Two steps, so that the frame header does not have the content size.
        let mut source = InBuffer::around(input);
        context.compress_stream(&mut target, &mut source).expect("compresses");
        context.end_stream(&mut target).expect("ends");
        let written = target.pos();
        out.truncate(written);
        out
    };
    let input = text(300_000);
    let frames = [frame(21, &input), frame(27, &input), frame(27, b""), frame(23, &input)];
    let decompressed = decompress(Codec::Zstd, &frames.concat(), 1 << 20).expect("decompresses");
    assert_eq!(decompressed, [&input[..], &input, &input].concat());
    let cut = &frames[1][..frames[1].len() - 1];
    assert!(decompress(Codec::Zstd, cut, 1 << 20).is_err());
    let bomb = frame(27, &vec![0; 65 << 20]);
    let stopped = decompress(Codec::Zstd, &bomb, usize::MAX);
    assert_eq!(stopped, Err(DecompressError::TooLarge(48 << 20)));
    let stopped = decompress(Codec::Zstd, &bomb, 1 << 20);
    assert_eq!(stopped, Err(DecompressError::TooLarge(1 << 20)), "the caller's limit counts first");
}

#[test]
fn reads_raw_and_concatenated_snappy() {
    let raw = snap::raw::Encoder::new().compress_vec(b"raw block").expect("fits");
    assert_eq!(decompress(Codec::Snappy, &raw, 100).as_deref(), Ok(&b"raw block"[..]));
    let glued = [compress(Codec::Snappy, None, b"one "), compress(Codec::Snappy, None, b"two")].concat();
    assert_eq!(decompress(Codec::Snappy, &glued, 100).as_deref(), Ok(&b"one two"[..]));
}

#[test]
fn reads_gzip_members_with_all_header_fields() {
    let plain = compress(Codec::Gzip, None, b"two");
    // Flags: extra field, name, comment, header checksum.
    let mut first =
        vec![0x1f, 0x8b, 8, 0x1e, 0, 0, 0, 0, 0, 3, 2, 0, b'x', b'y', b'n', 0, b'c', 0, 0xaa, 0xbb];
    first.extend_from_slice(&compress(Codec::Gzip, None, b"one ")[10..]);
    let glued = [&first[..], &plain, b"rubbish"].concat();
    assert_eq!(decompress(Codec::Gzip, &glued, 100).as_deref(), Ok(&b"one two"[..]));
    let mut bad = plain.clone();
    bad[plain.len() - 5] ^= 1;
    assert!(matches!(decompress(Codec::Gzip, &bad, 100), Err(DecompressError::Corrupt(_))));
}

#[test]
fn refuses_truncated_payloads() {
    let input = text(200_000);
    for codec in [Codec::Gzip, Codec::Lz4, Codec::Zstd] {
        let compressed = compress(codec, None, &input);
        for cut in (0..compressed.len()).step_by(97).chain([compressed.len() - 1]) {
            let result = decompress(codec, &compressed[..cut], input.len());
            assert!(result.is_err() || cut == 0 && codec == Codec::Zstd, "{codec} cut at {cut}");
        }
    }
}

proptest! {
    #[test]
    fn round_trip(input: Vec<u8>, code in 0u8..5) {
        let codec = Codec::from_code(code).expect("in range");
        let compressed = compress(codec, None, &input);
        prop_assert_eq!(decompress(codec, &compressed, input.len()), Ok(input));
    }

    #[test]
    fn never_panics_on_random_bytes(input: Vec<u8>, code in 0u8..5) {
        let codec = Codec::from_code(code).expect("in range");
        let _ = decompress(codec, &input, 1 << 20);
    }

    #[test]
    fn never_panics_on_changed_bytes(len in 0usize..5000, at: prop::sample::Index, flip in 1u8.., code in 0u8..5) {
        let codec = Codec::from_code(code).expect("in range");
        let mut compressed = compress(codec, None, &text(len));
        if !compressed.is_empty() {
            let at = at.index(compressed.len());
            compressed[at] ^= flip;
        }
        let _ = decompress(codec, &compressed, 1 << 20);
    }
}

#[test]
fn writes_a_small_window_when_the_zstd_level_is_high() {
    let frame = compress(Codec::Zstd, Some(22), &text(1000));
    // RFC 8878: this frame has a window field, whose upper five bits are the exponent above 1 KiB.
    assert_eq!((frame[4] & 0x20, frame[5]), (0, 13 << 3));
}
