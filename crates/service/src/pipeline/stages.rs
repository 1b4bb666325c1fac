//! [`Stages`]: lets concurrent requests pass through the pipeline together, one stage at a time.
//!
//! The code of a whole request does not fit into a processor's caches. A request that runs from its socket to its answer finds all of it evicted by the
//! one before. When each gives way to the others at the end of a stage, the stage's code is loaded once for all of them (cohort scheduling: Larus and
//! Parkes, USENIX Annual Technical Conference 2002; ADR 52).
//!
//! Always: a request waits only for work that is ready to run, never for a timer or for requests to come. A client that is alone seldom waits.

use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::Poll;

/// Of so many requests that seem to be alone, one looks for others. Without that, a single worker would finish each request before it reads the next,
/// and never see two at once.
const LOOKS_EVERY: usize = 16;

/// Counts the requests in the pipeline.
#[derive(Default)]
pub(super) struct Stages {
    requests: AtomicUsize,
    /// Whether the last request that looked for others has found some.
    is_busy: AtomicBool,
    /// Requests that seemed to be alone.
    alone: AtomicUsize,
}

/// A request that is counted until this is dropped.
pub(super) struct Entered<'a>(&'a Stages);

impl Stages {
    pub(super) fn enter(&self) -> Entered<'_> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        Entered(self)
    }

    /// Before the first stage: the runtime looks for further requests on its sockets, and they are read first.
    pub(super) async fn gather(&self) {
        let expects_others = self.has_others() || self.is_busy();
        if expects_others || self.alone.fetch_add(1, Ordering::Relaxed) % LOOKS_EVERY == LOOKS_EVERY - 1 {
            tokio::task::yield_now().await;
            let is_busy = self.has_others();
            // Written only when it changes, since all workers read it.
            if is_busy != self.is_busy() {
                self.is_busy.store(is_busy, Ordering::Relaxed);
            }
        }
    }

    /// Ends a stage: other requests that are ready run first. Unlike [`Stages::gather`], it lets in no new ones, which would be in another stage.
    pub(super) async fn next(&self) {
        let mut gives_way = self.is_busy();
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

    pub(super) fn is_busy(&self) -> bool {
        self.is_busy.load(Ordering::Relaxed)
    }

    fn has_others(&self) -> bool {
        self.requests.load(Ordering::Relaxed) > 1
    }
}

impl Drop for Entered<'_> {
    fn drop(&mut self) {
        self.0.requests.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn requests_give_way_until_one_finds_that_it_is_alone() {
        let stages = Stages::default();
        let _first = stages.enter();
        assert!(stages.gather().now_or_never().is_some() && stages.next().now_or_never().is_some());
        let second = stages.enter();
        stages.gather().await;
        assert!(stages.gather().now_or_never().is_none() && stages.next().now_or_never().is_none());
        stages.next().await;
        drop(second);
        stages.gather().await;
        assert!(stages.gather().now_or_never().is_some() && stages.next().now_or_never().is_some());
    }

    /// Each client has its next request ready as soon as it has an answer. Counts the requests that shared the pipeline with another.
    async fn requests_in_company(clients: usize, requests: usize) -> usize {
        let stages = Stages::default();
        let client = async || {
            let mut in_company = 0;
            for _ in 0..requests {
                let entered = stages.enter();
                stages.gather().await;
                in_company += usize::from(stages.has_others());
                stages.next().await;
                drop(entered);
                tokio::task::yield_now().await;
            }
            in_company
        };
        futures::future::join_all((0..clients).map(|_| client())).await.into_iter().sum()
    }

    #[tokio::test]
    async fn a_single_worker_finds_out_that_many_clients_ask() {
        assert!(requests_in_company(8, 100).await > 700);
    }

    #[tokio::test]
    async fn a_client_that_is_alone_seldom_gives_way() {
        let stages = Stages::default();
        let _entered = stages.enter();
        assert_eq!((0..10 * LOOKS_EVERY).filter(|_| stages.gather().now_or_never().is_none()).count(), 10);
    }
}
