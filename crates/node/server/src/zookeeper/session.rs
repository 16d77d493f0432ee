//! A minimal ZooKeeper client, with only the requests that the single-broker lock needs.
//!
//! Each message is a 32-bit length and big-endian fields; strings and lists start with their
//! length.

use std::{
    io::{self, Read as _, Write as _},
    net::{TcpStream, ToSocketAddrs as _},
    time::Duration,
};

use bytes::{Buf as _, BufMut as _, Bytes};

/// The ZooKeeper session timeout: how long the ephemeral znode of a killed process stays. The
/// server may raise it to two ticks.
const SESSION_TIMEOUT_MS: i32 = 6000;
const IO_TIMEOUT: Duration = Duration::from_secs(5);
const REPLY_BYTES_MAX: usize = 1 << 20;

const CREATE: i32 = 1;
const GET_CHILDREN: i32 = 8;
const CLOSE_SESSION: i32 = -11;
const NO_NODE: i32 = -101;
const NODE_EXISTS: i32 = -110;
const EPHEMERAL: i32 = 1;
const PERMIT_ALL: i32 = 31;

pub(super) struct Session {
    socket: TcpStream,
    requests: i32,
}

impl Session {
    /// Opens a new session with the server at `host:port`.
    pub(super) fn open(server: &str) -> io::Result<Session> {
        let mut socket = Err(io::ErrorKind::NotFound.into());
        for address in server.to_socket_addrs()? {
            socket = socket.or_else(|_| TcpStream::connect_timeout(&address, IO_TIMEOUT));
        }
        let socket = socket?;
        socket.set_read_timeout(Some(IO_TIMEOUT))?;
        socket.set_write_timeout(Some(IO_TIMEOUT))?;
        let mut session = Session {
            socket,
            requests: 0,
        };
        // The connect request: protocol version 0, last seen transaction 0, the timeout, and no
        // earlier session id or password.
        let mut request = vec![0; 12];
        request.put_i32(SESSION_TIMEOUT_MS);
        request.put_i64(0);
        put_bytes(&mut request, &[0; 16])?;
        let mut reply = session.exchange(&request)?;
        let _version = reply.try_get_i32()?;
        let timeout_ms = reply.try_get_i32()?;
        if timeout_ms <= 0 {
            return Err(io::Error::other("the session was refused"));
        }
        Ok(session)
    }

    /// Creates a node that lasts as long as the session. Returns false if the path is taken.
    pub(super) fn create_ephemeral(&mut self, path: &str) -> io::Result<bool> {
        let mut body = Vec::new();
        put_bytes(&mut body, path.as_bytes())?;
        put_bytes(&mut body, b"")?;
        // The znode's ACL has one entry, which allows everything to anyone.
        body.put_i32(1);
        body.put_i32(PERMIT_ALL);
        put_bytes(&mut body, b"world")?;
        put_bytes(&mut body, b"anyone")?;
        body.put_i32(EPHEMERAL);
        Ok(self.call(CREATE, &body, NODE_EXISTS)?.is_some())
    }

    /// Returns whether the node exists and has children.
    pub(super) fn has_children(&mut self, path: &str) -> io::Result<bool> {
        let mut body = Vec::new();
        put_bytes(&mut body, path.as_bytes())?;
        // The request's `watch` flag is false.
        body.put_u8(0);
        match self.call(GET_CHILDREN, &body, NO_NODE)? {
            Some(mut children) => Ok(children.try_get_i32()? > 0),
            None => Ok(false),
        }
    }

    /// Ends the session, which removes its nodes at once instead of after its timeout.
    pub(super) fn close(mut self) {
        let _ = self.call(CLOSE_SESSION, &[], NO_NODE);
    }

    /// Returns the body of the reply, or `None` if it has the error code `expected`.
    fn call(&mut self, operation: i32, body: &[u8], expected: i32) -> io::Result<Option<Bytes>> {
        // Negative request ids are reserved.
        self.requests = self.requests % i32::MAX + 1;
        let id = self.requests.to_be_bytes();
        let operation = operation.to_be_bytes();
        let mut reply = self.exchange(&[&id, &operation, body].concat())?;
        let id = reply.try_get_i32()?;
        let _transaction = reply.try_get_i64()?;
        match reply.try_get_i32()? {
            _ if id != self.requests => Err(io::Error::other("a reply to another request")),
            0 => Ok(Some(reply)),
            code if code == expected => Ok(None),
            code => Err(io::Error::other(format!("error code {code}"))),
        }
    }

    fn exchange(&mut self, request: &[u8]) -> io::Result<Bytes> {
        let mut frame = Vec::new();
        put_bytes(&mut frame, request)?;
        self.socket.write_all(&frame)?;
        let mut length = [0; 4];
        self.socket.read_exact(&mut length)?;
        let length = usize::try_from(u32::from_be_bytes(length)).unwrap_or(usize::MAX);
        if length > REPLY_BYTES_MAX {
            return Err(io::Error::other("not a reply of ZooKeeper"));
        }
        let mut reply = vec![0; length];
        self.socket.read_exact(&mut reply)?;
        Ok(reply.into())
    }
}

fn put_bytes(message: &mut Vec<u8>, bytes: &[u8]) -> io::Result<()> {
    message.put_i32(i32::try_from(bytes.len()).map_err(io::Error::other)?);
    message.put_slice(bytes);
    Ok(())
}
