"""A minimal client for the handshake between nodes."""

import socket
import ssl
import struct

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
_SETTINGS, _PING = 4, 6


def connect(port: int, tls: ssl.SSLContext | None = None, user: str = "", password: str = "") -> socket.socket | None:
    """Starts HTTP/2, after a PLAIN login if `user` is set. Returns None unless the gRPC server responds.

    Everything is sent at once, as by a peer that ignores a rejection.
    """
    connection = socket.create_connection(("127.0.0.1", port), timeout=20)
    message = f"\0{user}\0{password or user + '-secret'}".encode()
    login = PREFACE + b"M\0\5PLAINS" + struct.pack(">H", len(message)) + message if user else b""
    try:
        connection = tls.wrap_socket(connection, server_hostname="localhost") if tls else connection
        connection.sendall(login + PREFACE + _frame(_SETTINGS))
        if not user or _read(connection, 4) == b"S\0\0L":
            if user:
                _read(connection, int.from_bytes(_read(connection, 2)))
            header = _read(connection, 9)
            if header[0] == 0 and header[3] == _SETTINGS:
                _read(connection, int.from_bytes(header[:3]))
                return connection
        while True:  # A rejected peer must be disconnected.
            _read(connection, 1)
    except (ssl.SSLError, ConnectionError):
        connection.close()
        return None


def admits(port: int, tls: ssl.SSLContext | None = None, user: str = "", password: str = "") -> bool:
    """Returns whether `connect` reaches the gRPC server."""
    connection = connect(port, tls, user, password)
    if connection:
        connection.close()
    return connection is not None


def ping(connection: socket.socket) -> bool:
    """Returns whether the server acknowledges a ping. Also acknowledges the server's pings."""
    try:
        connection.sendall(_frame(_PING, bytes(8)))
        while True:
            header = _read(connection, 9)
            payload = _read(connection, int.from_bytes(header[:3]))
            if header[3:5] == bytes([_PING, 1]):
                return True
            if header[3] == _PING:
                connection.sendall(_frame(_PING, payload, flags=1))
    except (ssl.SSLError, ConnectionError):
        return False


def _frame(kind: int, payload: bytes = b"", flags: int = 0) -> bytes:
    return len(payload).to_bytes(3) + bytes([kind, flags]) + bytes(4) + payload


def _read(connection: socket.socket, size: int) -> bytes:
    data = b""
    while len(data) < size:
        if not (more := connection.recv(size - len(data))):
            raise ConnectionError("closed")
        data += more
    return data
