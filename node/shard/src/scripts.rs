//! The order of a shard's scripts.
//!
//! All that waits runs at once (`speculation.rs`); while it is on its way through the log, others run, but for those that may
//! touch the same keys: these come after it. What is long, or was overtaken, goes on in a task of its own.

use crate::speculation::{Ended, ScriptRequest, Trials};
use crate::types::Answer;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::mpsc;
use weir_command::error;
use weir_script::Reach;
use weir_script::progress::{Progress, steps_in, steps_max};

/// Scripts that run in one go.
const ROUND_MAX: usize = 128;

const BUSY: &str = "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.";

/// Runs the scripts of one shard.
pub(crate) struct Runner {
    trials: Arc<Trials>,
    /// What may run now.
    ready: VecDeque<ScriptRequest>,
    /// Keys of scripts that are on their way.
    busy: BTreeMap<Reach, Busy>,
    /// Begins with a script that may touch any key: it and all behind it wait until nothing is on its way.
    whole: VecDeque<ScriptRequest>,
    ended: mpsc::UnboundedSender<Ended>,
    endings: mpsc::UnboundedReceiver<Ended>,
}

/// What is on its way for some keys.
#[derive(Default)]
struct Busy {
    /// Of a script that may be long.
    progress: Option<Arc<Progress>>,
    behind: VecDeque<ScriptRequest>,
}

impl Busy {
    /// Whether scripts that would have to wait are refused. A threshold of 0 lets them wait.
    fn is_too_long(&self, threshold_ms: usize) -> bool {
        let steps = |progress: &Arc<Progress>| progress.steps.load(Ordering::Relaxed);
        threshold_ms > 0 && self.progress.as_ref().map_or(0, steps) > steps_in(threshold_ms)
    }
}

impl Runner {
    pub(crate) fn new(trials: Trials) -> Runner {
        let (ended, endings) = mpsc::unbounded_channel();
        let (ready, whole) = (VecDeque::new(), VecDeque::new());
        Runner { trials: Arc::new(trials), ready, busy: BTreeMap::new(), whole, ended, endings }
    }

    /// Runs until the queue is closed and every script has its reply.
    pub(crate) async fn run(mut self, mut requests: mpsc::UnboundedReceiver<ScriptRequest>) {
        let mut open = true;
        while open || !self.busy.is_empty() || !self.ready.is_empty() {
            tokio::select! {
                biased;
                Some(ended) = self.endings.recv() => self.end(ended),
                next = requests.recv(), if open && self.ready.is_empty() => match next {
                    Some(next) => self.admit(next),
                    None => open = false,
                },
                () = std::future::ready(()), if !self.ready.is_empty() => {}
            }
            while let Ok(ended) = self.endings.try_recv() {
                self.end(ended);
            }
            while self.ready.len() < ROUND_MAX
                && let Ok(next) = requests.try_recv()
            {
                self.admit(next);
            }
            if !self.ready.is_empty() {
                self.round().await;
            }
        }
    }

    /// Lets a script run, or wait for those that may touch the same keys.
    fn admit(&mut self, request: ScriptRequest) {
        let (reach, threshold_ms) = (request.call.reach(), self.trials.busy_threshold_ms());
        if !self.whole.is_empty() || (reach == Reach::Shard && !self.busy.is_empty()) {
            match self.busy.values().any(|busy| busy.is_too_long(threshold_ms)) {
                true => refuse(request),
                false => self.whole.push_back(request),
            }
            return;
        }
        let met = if self.busy.contains_key(&Reach::Shard) { Reach::Shard } else { reach };
        match self.busy.get_mut(&met) {
            None => self.ready.push_back(request),
            Some(busy) if busy.is_too_long(threshold_ms) => refuse(request),
            Some(busy) => busy.behind.push_back(request),
        }
    }

    async fn round(&mut self) {
        let round = self.ready.drain(..self.ready.len().min(ROUND_MAX)).collect();
        let ran = self.trials.clone().run_short(round).await;
        for group in &ran.groups {
            self.busy.insert(group.reach, Busy::default());
        }
        for (reach, requests) in ran.left {
            match self.busy.get_mut(&reach) {
                // Behind what ran before it.
                Some(busy) => busy.behind.extend(requests),
                None => self.go_apart(reach, requests.into()),
            }
        }
        self.trials.clone().settle_all(ran.groups, &self.ended);
        for request in std::mem::take(&mut self.ready) {
            self.admit(request);
        }
    }

    /// The first of these scripts is long, or all were overtaken.
    fn go_apart(&mut self, reach: Reach, mut requests: VecDeque<ScriptRequest>) {
        let busy = self.busy.entry(reach).or_default();
        let progress = Progress::up_to(steps_max(self.trials.busy_threshold_ms()));
        busy.progress = Some(progress.clone());
        if !requests.iter().any(|request| request.overtaken) {
            busy.behind.extend(requests.split_off(requests.len().min(1)));
        }
        self.trials.clone().run_apart(reach, requests.into(), progress, &self.ended);
    }

    fn end(&mut self, Ended { reach, overtaken }: Ended) {
        let Some(mut busy) = self.busy.remove(&reach) else { return };
        if !overtaken.is_empty() {
            // Whoever waits for them joins them: others are made to wait once.
            let requests = overtaken.into_iter().chain(std::mem::take(&mut busy.behind)).collect();
            return self.go_apart(reach, requests);
        }
        for request in busy.behind {
            self.admit(request);
        }
        if self.busy.is_empty() {
            for request in std::mem::take(&mut self.whole) {
                self.admit(request);
            }
        }
    }
}

fn refuse(request: ScriptRequest) {
    request.sender.send(Answer::Reply { reply: error(BUSY), index: 0 });
}
