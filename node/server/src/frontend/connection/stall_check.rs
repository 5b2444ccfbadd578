//! After the node was stalled, finds out whether the client is still connected. See `client/stalls.rs`.
//!
//! The end of a connection arrives after its input, so the check reads all input before any of it runs. If that does not
//! fit into the node's budget for client buffers, the connections take turns to exceed the budget.

use super::input::{Input, Received};
use crate::client::overdraft::Overdraft;
use crate::client::stalls::{QUIET, UNREAD_BYTES_MAX};
use crate::node::Node;
use crate::session::Session;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use weir_env::mark;
use weir_env::time::{Instant, Sleep, sleep};
use weir_env::{BoxFuture, BoxStream};

/// This much input may have filled the socket's buffer. The rest then takes a round trip to arrive.
const FULL_BUFFER_BYTES: u64 = 32 << 10;
/// In that case the check lasts this long, and not [`QUIET`].
const AFTER_FULL_BUFFER: Duration = Duration::from_millis(400);
/// The last part of either wait, for [`Ending::Polling`].
const POLLING: Duration = Duration::from_millis(1);

/// The check of one connection.
#[derive(Default)]
pub(super) struct StallCheck(Option<Box<Running>>);

struct Running {
    /// The number of the stall.
    stall: u64,
    /// The input after this position may have arrived during the stall.
    stalled_from: u64,
    /// The bytes that the connection had received when the check began.
    received_bytes: u64,
    /// The bytes that waited in its socket at that time.
    socket_bytes: usize,
    /// The received bytes when the socket was last found empty.
    emptied_at: Option<u64>,
    /// The wait for its turn to exceed the budget.
    turn: Option<BoxFuture<'static, Overdraft>>,
    /// Whether [`AFTER_FULL_BUFFER`] applies.
    is_extended: bool,
    ending: Ending,
    end: Pin<Box<Sleep>>,
}

/// The steps of the wait for more input. A read finds nothing until the runtime has polled the socket, and on a busy machine
/// any time can pass between that poll, the read and the timer. So one expired timer does not show that the socket is empty.
enum Ending {
    Waiting,
    /// A second timer runs. The runtime polls all sockets again before it fires that one.
    Polling,
    /// Both timers have expired, so the next read is conclusive.
    LastRead,
}

/// The result of a check.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Peer {
    /// It is connected, or there was no stall.
    Connected,
    /// It has left, or there is no room to find that out.
    Gone,
}

impl StallCheck {
    /// Is ready at once unless there has been a stall since the last check.
    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut BoxStream,
        input: &mut Input,
        node: &Node,
        session: &Session,
    ) -> Poll<Peer> {
        let Some(stall) = session.client.unchecked_stalls() else { return Poll::Ready(Peer::Connected) };
        // If a stall interrupts the check, the wait for the rest of the input has gone on meanwhile. Starting over would
        // starve large commands on a node that stalls often.
        let mut interrupted = self.0.take_if(|running| running.stall != stall);
        let turn = interrupted.as_mut().and_then(|old| old.turn.take());
        let running = self.0.get_or_insert_with(|| {
            Box::new(Running {
                stall,
                stalled_from: interrupted
                    .and_then(|old| old.emptied_at)
                    .unwrap_or_else(|| input.decoded_bytes()),
                emptied_at: None,
                received_bytes: input.received_bytes(),
                socket_bytes: stream.unread_bytes(),
                turn,
                is_extended: false,
                ending: Ending::Waiting,
                end: Box::pin(sleep(QUIET.saturating_sub(POLLING))),
            })
        });
        // A client that sends more than the sockets of both ends can hold is connected.
        while input.received_bytes() - running.received_bytes
            < (running.socket_bytes + UNREAD_BYTES_MAX) as u64
        {
            if input.is_full(node)
                && !ready!(input.poll_overdraft(cx, node, running.socket_bytes, &mut running.turn))
            {
                tracing::warn!(
                    client = %session.client.addr,
                    "closing client connection: after a stall, there is no room to read its input \
                     (client-query-buffer-limit, maxmemory)"
                );
                return Poll::Ready(Peer::Gone);
            }
            // The time spent waiting for room does not count.
            if running.turn.take().is_some() {
                running.is_extended = false;
            }
            match input.read_ahead(cx, stream, node, session) {
                Ok(Received::Nothing) => {
                    running.emptied_at = Some(input.received_bytes());
                    let waiting = input.received_bytes() - running.stalled_from;
                    if !running.is_extended && waiting >= FULL_BUFFER_BYTES {
                        mark!("stall check waits for a full buffer");
                        running.is_extended = true;
                        running.ending = Ending::Waiting;
                        running
                            .end
                            .as_mut()
                            .reset(Instant::now() + AFTER_FULL_BUFFER.saturating_sub(POLLING));
                    }
                    ready!(running.end.as_mut().poll(cx));
                    running.ending = match running.ending {
                        Ending::Waiting => {
                            running.end.as_mut().reset(Instant::now() + POLLING);
                            Ending::Polling
                        }
                        Ending::Polling => Ending::LastRead,
                        Ending::LastRead => break,
                    };
                }
                Ok(Received::Bytes) => {}
                Ok(Received::End | Received::Rejected(_)) | Err(_) => return Poll::Ready(Peer::Gone),
            }
        }
        input.release_overdraft();
        self.0 = None;
        session.client.set_checked_stalls(stall);
        // The node may have been stalled again meanwhile.
        self.poll(cx, stream, input, node, session)
    }
}
