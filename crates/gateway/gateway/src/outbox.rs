//! A connection's send queue. Writes memory chunks with `writev` and file ranges with `sendfile`.

mod window;

use std::{
    collections::VecDeque,
    io::{self, IoSlice},
    ops::Range,
    os::fd::{AsFd, BorrowedFd},
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Buf as _;
use tokio::{io::Interest, time::Instant};

use ottla_broker::LogSlice;
use ottla_security::Stream;
use ottla_wire::Chunk;

pub(crate) use window::Rereads;

/// Maximum number of chunks passed to one `writev` call.
const SLICES_MAX: usize = 64;

/// Maximum bytes passed to one `sendfile` call.
const SENDFILE_BYTES_MAX: usize = 1 << 20;

/// Estimated overhead of a queued chunk: its queue entry, and the unused capacity of a small
/// buffer.
const CHUNK_BYTES: usize = 256;

/// A file range that can be sent to a socket without copying through user space.
pub(crate) trait FileSlice: Clone + Send + 'static {
    /// Fills `buffer`, starting `skip` bytes into the range.
    fn read_exact_at(&self, skip: usize, buffer: &mut [u8]) -> io::Result<()>;

    /// Returns whether `send_to` would find these bytes of the range in the page cache.
    fn is_cached(&self, _bytes: Range<usize>) -> bool {
        true
    }

    /// Sends up to `bytes` bytes, starting `skip` bytes into the range. Returns the number sent.
    fn send_to(&self, socket: BorrowedFd<'_>, skip: usize, bytes: usize) -> io::Result<usize>;
}

/// Buffer size for copying from a log file that has no descriptor for `sendfile`.
const COPY_BYTES: usize = 64 * 1024;

/// How long a file range that was found in the page cache is assumed to stay there.
const STAYS_CACHED: Duration = Duration::from_millis(100);

/// A range of a log segment file to send in a Fetch response.
#[derive(Clone, Debug)]
pub struct File {
    slice: LogSlice,
    cached_at: Instant,
}

impl File {
    /// Wraps a file range that the broker has just found in the page cache.
    pub(crate) fn new(slice: LogSlice) -> File {
        let cached_at = Instant::now();
        File { slice, cached_at }
    }
}

impl FileSlice for File {
    fn is_cached(&self, bytes: Range<usize>) -> bool {
        self.cached_at.elapsed() < STAYS_CACHED || self.slice.is_cached(bytes)
    }

    fn read_exact_at(&self, skip: usize, buffer: &mut [u8]) -> io::Result<()> {
        if self.slice.read_at(skip, buffer)? < buffer.len() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(())
    }

    fn send_to(&self, socket: BorrowedFd<'_>, skip: usize, bytes: usize) -> io::Result<usize> {
        let Some(file) = self.slice.descriptor()? else {
            let mut buffer = vec![0; bytes.min(COPY_BYTES)];
            let read = self.slice.read_at(skip, &mut buffer)?;
            return Ok(rustix::io::write(
                socket,
                buffer.get(..read).unwrap_or_default(),
            )?);
        };
        let mut position = self.slice.position + u64::try_from(skip).unwrap_or(u64::MAX);
        Ok(rustix::fs::sendfile(
            socket,
            file,
            Some(&mut position),
            bytes,
        )?)
    }
}

/// The queue of response chunks that have not been written to the socket yet.
pub(crate) struct Outbox<F> {
    chunks: VecDeque<Chunk<F>>,
    /// Bytes already sent of the chunk at the front of the queue.
    skip: usize,
    bytes: usize,
    /// The size of the memory chunks. A chunk is freed only once all of it is sent.
    buffered_bytes: usize,
    window: window::Window,
    /// Whether a write went through `poll_write_copied` since the last flush. If so, the copy
    /// buffer must still be freed, and a TLS stream may hold unsent ciphertext.
    needs_flush: bool,
}

impl<F: FileSlice> Outbox<F> {
    pub(crate) fn new() -> Outbox<F> {
        Outbox {
            chunks: VecDeque::new(),
            skip: 0,
            bytes: 0,
            buffered_bytes: 0,
            window: window::Window::default(),
            needs_flush: false,
        }
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the memory that the queue holds, which does not include its file ranges.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.buffered_bytes + self.chunks.len() * CHUNK_BYTES + self.window.memory_bytes()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.chunks.is_empty() && !self.needs_flush
    }

    pub(crate) fn push(&mut self, chunk: Chunk<F>) {
        let bytes = match &chunk {
            Chunk::Bytes(bytes) => {
                self.buffered_bytes += bytes.len();
                bytes.len()
            }
            Chunk::File { bytes, .. } => *bytes,
        };
        if bytes > 0 {
            self.bytes += bytes;
            self.chunks.push_back(chunk);
        }
    }

    pub(crate) fn clear(&mut self) {
        *self = Outbox::new();
    }

    /// Performs one socket write and returns the number of bytes written.
    pub(crate) fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut Stream,
        rereads: Rereads<'_>,
    ) -> Poll<io::Result<usize>> {
        let stream = match stream {
            Stream::Plain(socket) => socket,
            Stream::Tls(tls) => return self.poll_write_copied(cx, tls, rereads),
        };
        loop {
            ready!(stream.poll_write_ready(cx))?;
            let written = match self.chunks.front() {
                None => return self.poll_write_copied(cx, stream, rereads),
                Some(Chunk::Bytes(_)) => self.with_leading_bytes(|slices| match slices {
                    [one] => stream.try_write(one),
                    _ => stream.try_write_vectored(slices),
                }),
                Some(Chunk::File { slice, bytes }) => {
                    let left = bytes.saturating_sub(self.skip).min(SENDFILE_BYTES_MAX);
                    if self.window.is_in_use() || !slice.is_cached(self.skip..self.skip + left) {
                        return self.poll_write_copied(cx, stream, rereads);
                    }
                    let send = || slice.send_to(stream.as_fd(), self.skip, left);
                    stream.try_io(Interest::WRITABLE, send)
                }
            };
            match written {
                // The file is shorter than the range, so the response frame can never be completed.
                Ok(0) => return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into())),
                Ok(written) => {
                    self.advance(written);
                    return Poll::Ready(Ok(written));
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
    }

    /// Calls `write` with the memory chunks at the front of the queue.
    fn with_leading_bytes<T>(&self, write: impl FnOnce(&[IoSlice<'_>]) -> T) -> T {
        let leading = self.chunks.iter().map_while(|chunk| match chunk {
            Chunk::Bytes(bytes) => Some(bytes),
            Chunk::File { .. } => None,
        });
        let mut slices = [IoSlice::new(&[]); SLICES_MAX];
        let mut count = 0;
        for (slot, bytes) in slices.iter_mut().zip(leading) {
            *slot = IoSlice::new(bytes);
            count += 1;
        }
        write(&slices[..count])
    }

    fn advance(&mut self, written: usize) {
        self.bytes = self.bytes.saturating_sub(written);
        let mut left = written;
        while left > 0 {
            let done = match self.chunks.front_mut() {
                None => return,
                Some(Chunk::Bytes(bytes)) => {
                    let step = left.min(bytes.len());
                    bytes.advance(step);
                    self.skip += step;
                    left -= step;
                    if bytes.is_empty() {
                        self.buffered_bytes -= self.skip;
                    }
                    bytes.is_empty()
                }
                Some(Chunk::File { bytes, .. }) => {
                    let step = left.min(bytes.saturating_sub(self.skip));
                    self.skip += step;
                    left -= step;
                    self.skip >= *bytes
                }
            };
            if !done {
                return;
            }
            self.skip = 0;
            self.chunks.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::{
        io::AsyncReadExt,
        net::{TcpListener, TcpStream},
    };

    use ottla_budget::Budget;
    use ottla_ledger::Tenant;
    use ottla_security::{
        CertificateAuthority, ClientSecurity, ListenerSecurity, Properties, SecurityProtocol,
    };

    use super::*;

    /// A fake file range. If its first byte is odd, it reports being in the page cache only once.
    #[derive(Clone)]
    struct Pages(Vec<u8>);

    impl FileSlice for Pages {
        fn read_exact_at(&self, skip: usize, buffer: &mut [u8]) -> io::Result<()> {
            if self.0[0] % 2 == 1 && tokio::task::try_id().is_none() {
                assert!(
                    self.is_cached(skip..skip + buffer.len()),
                    "a read that misses the cache starts I/O"
                );
                return Err(io::ErrorKind::WouldBlock.into());
            }
            io::Read::read_exact(&mut &self.0[skip..], buffer)
        }

        fn is_cached(&self, bytes: Range<usize>) -> bool {
            self.0[0].is_multiple_of(2) || bytes.start == 0
        }

        fn send_to(&self, socket: BorrowedFd<'_>, skip: usize, bytes: usize) -> io::Result<usize> {
            assert!(
                self.is_cached(skip..skip + bytes),
                "sendfile would wait for the disk"
            );
            let end = (skip + bytes.min(1000)).min(self.0.len());
            Ok(rustix::io::write(socket, &self.0[skip..end])?)
        }
    }

    async fn write(outbox: &mut Outbox<Pages>, stream: &mut Stream) -> io::Result<usize> {
        let rereads = Rereads {
            slots: &Budget::new("rereads", 1),
            tenant: Some(&Tenant::named("reader")),
        };
        poll_fn(|cx| outbox.poll_write(cx, stream, rereads)).await
    }

    async fn pair(protocol: SecurityProtocol) -> (Stream, Stream) {
        let authority = CertificateAuthority::new("ca").unwrap();
        let issued = authority.issue("broker", &["localhost"]).unwrap();
        let properties = Properties::from_iter([
            ("security.protocol", protocol.to_string()),
            ("ssl.keystore.key", issued.key_pem + &issued.certificate_pem),
            ("ssl.truststore.certificates", authority.certificate_pem()),
        ]);
        let server = ListenerSecurity::new(&properties, "A", protocol).unwrap();
        let client = ClientSecurity::from_properties(&properties).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let socket = TcpStream::connect(listener.local_addr().unwrap())
            .await
            .unwrap();
        let accept = server.accept(listener.accept().await.unwrap().0);
        let (server, client) = tokio::join!(accept, client.connect("localhost", socket));
        (server.unwrap().0, client.unwrap())
    }

    #[tokio::test]
    async fn chunks_and_files_arrive_in_order() {
        send_chunks_and_files(SecurityProtocol::Plaintext).await;
        send_chunks_and_files(SecurityProtocol::Ssl).await;
    }

    async fn send_chunks_and_files(protocol: SecurityProtocol) {
        let (mut server, mut client) = pair(protocol).await;
        let mut outbox = Outbox::new();
        let mut expected = Vec::new();
        for round in 0..200u8 {
            let bytes =
                (round..=250)
                    .collect::<Vec<u8>>()
                    .repeat(if round < 20 { 2000 } else { 20 });
            expected.extend_from_slice(&bytes);
            outbox.push(if round % 3 == 0 {
                Chunk::File {
                    bytes: bytes.len(),
                    slice: Pages(bytes),
                }
            } else {
                Chunk::Bytes(bytes.into())
            });
        }
        let reader = async {
            let mut got = vec![0; expected.len()];
            client.read_exact(&mut got).await.unwrap();
            got
        };
        let writer = async {
            while !outbox.is_empty() {
                write(&mut outbox, &mut server).await.unwrap();
            }
            outbox.bytes() + outbox.memory_bytes()
        };
        let (got, left) = tokio::join!(reader, writer);
        assert!(got == expected);
        assert_eq!(left, 0);
    }

    #[tokio::test]
    async fn a_file_shorter_than_its_range_fails_the_write() {
        let (mut server, _client) = pair(SecurityProtocol::Plaintext).await;
        let mut outbox = Outbox::new();
        outbox.push(Chunk::File {
            bytes: 10,
            slice: Pages(vec![1; 4]),
        });
        write(&mut outbox, &mut server).await.unwrap();
        let error = write(&mut outbox, &mut server).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
    }
}
