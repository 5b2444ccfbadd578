//! Both handshakes over in-memory streams.
