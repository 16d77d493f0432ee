//! An accepted connection from another node, which stays open only while its peer is authorized.

use std::{
    fmt, io,
    net::IpAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::Instant,
};
use tonic::transport::server::{Connected, TcpConnectInfo};

use ottla_budget::Lease;
use ottla_security::{AuthError, ListenerSecurity, Login, Principal, Stream, audit_login};
use ottla_types::ScramUsers;

use crate::{login::PREFACE, sessions::Session};

/// The interval at which the authorization of an open connection is checked again.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The users and ACLs against which a node checks its peers.
pub trait PeerAccess: fmt::Debug + Send + Sync + 'static {
    /// Returns the SCRAM users in this node's copy of the cluster metadata, or `None` while the
    /// node is starting and cannot read that copy yet.
    fn scram_users(&self) -> Option<Arc<ScramUsers>>;

    /// Returns whether this node's copy of the cluster metadata has caught up at least once.
    fn is_loaded(&self) -> bool;

    /// Returns whether the principal has CLUSTER_ACTION on the cluster, and logs a denial.
    fn allows(&self, principal: &Principal, address: IpAddr) -> bool;
}

/// The login and permissions with which a peer's connection was admitted.
#[derive(Debug)]
pub(crate) struct Grant {
    pub(crate) login: Login,
    pub(crate) session: Arc<Session>,
    pub(crate) security: Arc<ListenerSecurity>,
    pub(crate) access: Option<Arc<dyn PeerAccess>>,
}

impl Grant {
    /// Returns whether the SASL session, the credential and the permission are still valid.
    fn is_valid(&mut self) -> bool {
        let Session {
            principal, address, ..
        } = &*self.session;
        if self.session.is_expired() {
            return false;
        }
        let Some(access) = &self.access else {
            return true;
        };
        if let Some((sasl, users)) = self.security.sasl().zip(access.scram_users())
            && !sasl.is_current(&mut self.login, &users)
        {
            let error = AuthError::new(format!("the credential of {principal} was revoked"));
            audit_login(self.security.name(), *address, "SCRAM", Err(&error));
            return false;
        }
        access.allows(principal, *address)
    }
}

/// A connection from an authenticated and authorized node. Only a [`crate::Gate`] creates one.
#[derive(Debug)]
pub struct Connection {
    stream: Stream,
    /// The part of the HTTP/2 preface, consumed by the gate, that the server has yet to read.
    preface: &'static [u8],
    grant: Grant,
    checked_at: Instant,
    _slot: Lease,
}

impl Connection {
    pub(crate) fn new(stream: Stream, grant: Grant, slot: Lease) -> Connection {
        Connection {
            stream,
            preface: PREFACE,
            grant,
            checked_at: Instant::now(),
            _slot: slot,
        }
    }

    /// Returns whether the peer is still authorized. Checking this on reads is sufficient, because
    /// a peer must respond to keep-alive pings.
    fn is_authorized(&mut self) -> bool {
        if self.checked_at.elapsed() < CHECK_INTERVAL {
            return true;
        }
        let authorized = self.grant.is_valid();
        if authorized {
            self.checked_at = Instant::now();
        }
        authorized
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.preface.is_empty() {
            Pin::new(&mut self.preface).poll_read(cx, buf)
        } else if self.is_authorized() {
            Pin::new(&mut self.stream).poll_read(cx, buf)
        } else {
            Poll::Ready(Err(io::ErrorKind::PermissionDenied.into()))
        }
    }
}

/// Implements `AsyncWrite` by delegating to the field `stream`.
macro_rules! delegate_write {
    ($type:ty) => {
        impl AsyncWrite for $type {
            fn poll_write(
                mut self: Pin<&mut Self>,
                cx: &mut Context<'_>,
                buf: &[u8],
            ) -> Poll<io::Result<usize>> {
                Pin::new(&mut self.stream).poll_write(cx, buf)
            }

            fn poll_write_vectored(
                mut self: Pin<&mut Self>,
                cx: &mut Context<'_>,
                bufs: &[io::IoSlice<'_>],
            ) -> Poll<io::Result<usize>> {
                Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
            }

            fn is_write_vectored(&self) -> bool {
                self.stream.is_write_vectored()
            }

            fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
                Pin::new(&mut self.stream).poll_flush(cx)
            }

            fn poll_shutdown(
                mut self: Pin<&mut Self>,
                cx: &mut Context<'_>,
            ) -> Poll<io::Result<()>> {
                Pin::new(&mut self.stream).poll_shutdown(cx)
            }
        }
    };
}
pub(crate) use delegate_write;

delegate_write!(Connection);

impl Connected for Connection {
    type ConnectInfo = TcpConnectInfo;

    fn connect_info(&self) -> TcpConnectInfo {
        self.stream.tcp().connect_info()
    }
}
