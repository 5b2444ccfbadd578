//! The limits, headers, methods and codec on which both ends of a peer connection agree.

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use tonic::Status;
use tonic::codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use weir_env::in_place_if_large;

/// Largest message of the peer protocol, in bytes.
pub(crate) const MESSAGE_BYTES_MAX: usize = 1 << 30;
/// Flow-control windows of a connection, in bytes: a large batch must not wait for window updates.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 4 << 20;
pub(crate) const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;
/// A silent connection is pinged after this long.
pub(crate) const PING_AFTER: Duration = Duration::from_secs(1);
/// Long enough never to apply: `watchdog.rs` closes dead connections.
pub(crate) const PING_TIMEOUT: Duration = Duration::from_secs(3600);
/// The status message for an unknown group. Part of the protocol.
pub(crate) const NO_GROUP: &str = "no such group";

pub(crate) const HEADER_CLUSTER: &str = "weir-cluster";
pub(crate) const HEADER_FROM: &str = "weir-from";
pub(crate) const HEADER_FROM_HEX: &str = "weir-from-hex";
pub(crate) const HEADER_TO: &str = "weir-to";
pub(crate) const HEADER_GROUP: &str = "weir-group";
pub(crate) const HEADER_KIND: &str = "weir-kind";

/// Methods of the peer service. The paths are permanent.
pub(crate) mod method {
    pub(crate) const APPEND: &str = "/weir.Peer/Append";
    pub(crate) const BEAT: &str = "/weir.Peer/Beat";
    pub(crate) const VOTE: &str = "/weir.Peer/Vote";
    pub(crate) const PRE_VOTE: &str = "/weir.Peer/PreVote";
    pub(crate) const TRANSFER: &str = "/weir.Peer/Transfer";
    pub(crate) const SNAPSHOT: &str = "/weir.Peer/Snapshot";
    pub(crate) const STANDING: &str = "/weir.Peer/Standing";
    pub(crate) const CALL: &str = "/weir.Peer/Call";
    pub(crate) const SHARED_CALLS: &str = "/weir.Peer/SharedCalls";
}

/// Passes messages through as bytes.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct RawCodec;

impl Codec for RawCodec {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = RawCodec;
    type Decoder = RawCodec;

    fn encoder(&mut self) -> RawCodec {
        RawCodec
    }

    fn decoder(&mut self) -> RawCodec {
        RawCodec
    }
}

impl Encoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.reserve(item.len());
        in_place_if_large(item.len(), move || out.put_slice(&item));
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(8 << 10, 64 << 10)
    }
}

impl Decoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, message: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(message.copy_to_bytes(message.remaining())))
    }
}
