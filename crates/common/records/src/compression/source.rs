//! The decompressed records of a batch as a stream.
//!
//! The decoders are liblz4, libzstd and a port of zlib, so they reject what consumers' decoders
//! reject.

use std::cell::Cell;
use std::io::{self, BufRead, BufReader, Read};

use flate2::bufread::GzDecoder;
use zstd::zstd_safe::{DCtx, ResetDirective};

use super::{
    XERIAL_HEADER, XERIAL_MAGIC, ZSTD_WINDOW_LOG_MAX, max_decompressed_bytes, xerial_block,
};
use crate::header::Codec;

/// A thread reuses its zstd context only if the context's memory is at most this size, which is
/// enough for a window of 8 MiB.
const ZSTD_KEPT_BYTES_MAX: usize = 9 << 20;

thread_local! {
    /// The thread's reusable zstd context. Creating a context costs more than decoding a small
    /// batch.
    static ZSTD: Cell<Option<DCtx<'static>>> = const { Cell::new(None) };
}

/// A stream of decompressed bytes. Codec errors surface as read errors.
pub(crate) trait Decoded: BufRead {
    /// Returns false once a second gzip member has begun. librdkafka silently ignores all members
    /// but the first.
    fn is_single_stream(&self) -> bool {
        true
    }
}

/// Runs `read` on the decompressed `bytes`. The caller limits how much it reads. Snappy decodes
/// whole blocks, and fails with `FileTooLarge` at a block that is larger than `max_bytes`.
pub(crate) fn with_source<T>(
    codec: Codec,
    mut bytes: &[u8],
    max_bytes: usize,
    read: impl FnOnce(&mut dyn Decoded) -> T,
) -> io::Result<T> {
    let capacity = bytes.len().saturating_mul(8).clamp(1 << 10, 64 << 10);
    Ok(match codec {
        Codec::None => read(&mut bytes),
        Codec::Gzip => {
            let members = GzipMembers {
                decoder: GzDecoder::new(bytes),
                is_first: true,
            };
            read(&mut BufReader::with_capacity(capacity, members))
        }
        Codec::Snappy => read(&mut SnappyBlocks::new(bytes, max_bytes)?),
        Codec::Lz4 => read(&mut BufReader::with_capacity(
            capacity,
            lz4::Decoder::new(bytes)?,
        )),
        Codec::Zstd => {
            let mut context = ZSTD.take().unwrap_or_default();
            let mut decoder = zstd::Decoder::with_context(bytes, &mut context);
            decoder.window_log_max(ZSTD_WINDOW_LOG_MAX)?;
            let result = read(&mut BufReader::with_capacity(capacity, decoder));
            if context.sizeof() <= ZSTD_KEPT_BYTES_MAX
                && context.reset(ResetDirective::SessionOnly).is_ok()
            {
                ZSTD.set(Some(context));
            }
            result
        }
    })
}

impl Decoded for &[u8] {}
impl Decoded for SnappyBlocks<'_> {}
impl Decoded for BufReader<lz4::Decoder<&[u8]>> {}
impl Decoded for BufReader<zstd::Decoder<'_, &[u8]>> {}

impl Decoded for BufReader<GzipMembers<'_>> {
    fn is_single_stream(&self) -> bool {
        self.get_ref().is_first
    }
}

/// Concatenated gzip members as one stream, as Java reads them.
struct GzipMembers<'a> {
    decoder: GzDecoder<&'a [u8]>,
    is_first: bool,
}

impl Read for GzipMembers<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let read = self.decoder.read(buffer)?;
            let rest = *self.decoder.get_ref();
            if read > 0 || rest.is_empty() || buffer.is_empty() {
                return Ok(read);
            }
            self.decoder = GzDecoder::new(rest);
            self.is_first = false;
        }
    }
}

/// A reader that decompresses Snappy one block at a time.
struct SnappyBlocks<'a> {
    rest: &'a [u8],
    is_framed: bool,
    max_bytes: usize,
    block: Vec<u8>,
    at: usize,
}

impl SnappyBlocks<'_> {
    fn new(bytes: &[u8], max_bytes: usize) -> io::Result<SnappyBlocks<'_>> {
        let is_framed = bytes.starts_with(XERIAL_MAGIC);
        let start = if is_framed { XERIAL_HEADER.len() } else { 0 };
        Ok(SnappyBlocks {
            rest: bytes.get(start..).ok_or(io::ErrorKind::UnexpectedEof)?,
            is_framed,
            max_bytes,
            block: Vec::new(),
            at: 0,
        })
    }

    fn next_block(&mut self) -> io::Result<()> {
        let mut block = std::mem::take(&mut self.rest);
        if self.is_framed {
            (block, self.rest) = xerial_block(block)?;
        }
        let size = snap::raw::decompress_len(block)?;
        if size > self.max_bytes {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        // Do not allocate for a size that the block cannot hold.
        if size > max_decompressed_bytes(Codec::Snappy, block.len()) {
            return Err(snap::Error::Header.into());
        }
        self.block.resize(size, 0);
        self.at = 0;
        snap::raw::Decoder::new().decompress(block, &mut self.block)?;
        Ok(())
    }
}

impl BufRead for SnappyBlocks<'_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.at >= self.block.len() && !self.rest.is_empty() {
            self.next_block()?;
        }
        Ok(self.block.get(self.at..).unwrap_or_default())
    }

    fn consume(&mut self, count: usize) {
        self.at += count;
    }
}

impl Read for SnappyBlocks<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.fill_buf()?.read(buffer)?;
        self.consume(read);
        Ok(read)
    }
}
