//! Lets a leader rule out that a forwarded call enters the log later in its term. See ADR 0035.

use crate::request::tag::{Tag, call_of};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

/// The origins that forward calls to this leader, by term and origin.
#[derive(Default)]
pub(crate) struct Fences(Mutex<BTreeMap<(u64, u64), Origin>>);

#[derive(Default)]
struct Origin {
    /// Calls with a lower number are refused.
    call_min: u64,
    /// Each admitted command holds a clone for as long as it can be proposed.
    running: Arc<()>,
}

impl Fences {
    /// Returns the token that the command must hold, or `None` if its call is fenced.
    pub(crate) fn admit(&self, tag: Tag) -> Option<Arc<()>> {
        let mut origins = self.0.lock();
        let origin = origins.entry((tag.term, tag.request.origin)).or_default();
        (call_of(tag.request) >= origin.call_min).then(|| origin.running.clone())
    }

    /// Admits no more commands of this call. Those admitted earlier have ended once the token has only one owner.
    pub(crate) fn fence(&self, tag: Tag) -> Weak<()> {
        let mut origins = self.0.lock();
        let origin = origins.entry((tag.term, tag.request.origin)).or_default();
        origin.call_min = origin.call_min.max(call_of(tag.request) + 1);
        Arc::downgrade(&origin.running)
    }

    /// Forgets idle origins. A fence stays for the rest of its term, because a call can be delayed for any time.
    pub(crate) fn sweep(&self, current_term: u64) {
        self.0.lock().retain(|(term, _), origin| {
            Arc::strong_count(&origin.running) > 1 || origin.call_min > 0 && *term >= current_term
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::tag::ReplyCodec;

    #[test]
    fn a_fence_waits_for_running_commands_and_refuses_late_ones() {
        static CODEC: ReplyCodec = ReplyCodec { encode: |_| bytes::Bytes::new(), decode: |_| None };
        let tag = |call| Tag { request: Tag::first_request(1, call, false), term: 5, codec: &CODEC };
        let fences = Fences::default();
        let running = fences.admit(tag(0));
        fences.sweep(5);
        let token = fences.fence(tag(0));
        assert_eq!(token.strong_count(), 2);
        drop(running);
        fences.sweep(5);
        assert_eq!(token.strong_count(), 1);
        assert!(fences.admit(tag(0)).is_none() && fences.admit(tag(1)).is_some());
    }
}
