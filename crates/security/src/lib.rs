//! TLS and SASL for servers and clients.
