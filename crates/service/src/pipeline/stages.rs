//! [`Stages`]: lets concurrent requests pass through the pipeline together, one stage at a time.
//!
//! The code of a whole request does not fit into a processor's caches. A request that runs from its socket to its answer finds all of it evicted by the
//! one before. When each gives way to the others at the end of a stage, the stage's code is loaded once for all of them (cohort scheduling: Larus and
//! Parkes, USENIX Annual Technical Conference 2002; ADR 52).
//!
//! Always: a request waits only for work that is ready to run, never for a timer or for requests to come. A request that is alone does not wait.

use std::future::poll_fn;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;

/// Counts the requests in the pipeline.
#[derive(Default)]
pub(super) struct Stages(AtomicUsize);

/// A request that is counted until this is dropped.
pub(super) struct Entered<'a>(&'a Stages);

impl Stages {
    pub(super) fn enter(&self) -> Entered<'_> {
        self.0.fetch_add(1, Ordering::Relaxed);
        Entered(self)
    }

    /// Before the first stage: the runtime looks for further requests on its sockets, and they are read first.
    pub(super) async fn gather(&self) {
        if self.has_others() {
            tokio::task::yield_now().await;
        }
    }

    /// Ends a stage: other requests that are ready run first. Unlike [`Stages::gather`], it lets in no new ones, which would be in another stage.
    pub(super) async fn next(&self) {
        let mut gives_way = self.has_others();
        poll_fn(|context| {
            if !std::mem::take(&mut gives_way) {
                return Poll::Ready(());
            }
            // A task that wakes itself goes to the end of its worker's queue.
            context.waker().wake_by_ref();
            Poll::Pending
        })
        .await;
    }

    fn has_others(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 1
    }
}

impl Drop for Entered<'_> {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_request_gives_way_only_while_there_is_another() {
        let stages = Stages::default();
        let _first = stages.enter();
        assert!(stages.gather().now_or_never().is_some() && stages.next().now_or_never().is_some());
        let second = stages.enter();
        assert!(stages.gather().now_or_never().is_none() && stages.next().now_or_never().is_none());
        stages.next().await;
        drop(second);
        assert!(stages.gather().now_or_never().is_some() && stages.next().now_or_never().is_some());
    }
}
