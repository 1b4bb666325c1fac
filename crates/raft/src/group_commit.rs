//! [`GroupCommit`]: hands a leader's proposals to Raft in groups.
//!
//! Each round of replication costs every node messages, a sync and several thread switches, however few entries it has. So while several entries
//! are being replicated, further proposals wait and form one group (ADR 57).
//!
//! Always: proposals keep their order, and each is an entry of its own. A group waits at most [`HOLD_MAX`] for earlier ones, and never for proposals to come.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::{BoxStream, FuturesUnordered};
use tokio::sync::{mpsc, oneshot};

use crate::tasks::Tasks;

/// How long a group may wait for each entry that is under way: about the processor time that an entry takes. So a leader with little to do
/// loses little time, however slow its network is.
const HOLD_PER_ENTRY: Duration = Duration::from_micros(250);
/// The shortest wait: the resolution of tokio's timers.
const HOLD_MIN: Duration = Duration::from_millis(1);
/// The longest wait.
const HOLD_MAX: Duration = Duration::from_millis(10);
/// Proposals that wait for a group, at most; further callers wait for the queue.
const QUEUE_MAX: usize = 1024;

/// The sending end of a queue of proposals `P` with results `R`. Cheap to clone.
pub(crate) struct GroupCommit<P, R>(mpsc::Sender<(P, oneshot::Sender<R>)>);

impl<P, R> Clone for GroupCommit<P, R> {
    fn clone(&self) -> Self {
        GroupCommit(self.0.clone())
    }
}

impl<P: Send + 'static, R: Send + 'static> GroupCommit<P, R> {
    /// `append` hands a group to Raft, and returns its results in order.
    pub(crate) fn start<F>(tasks: &Tasks, append: impl Fn(Vec<P>) -> F + Send + 'static) -> Self
    where
        F: Future<Output = BoxStream<'static, R>> + Send,
    {
        let (queue, inbox) = mpsc::channel(QUEUE_MAX);
        let stopping = tasks.clone();
        tasks.spawn(async move { stopping.until_stop(run(inbox, append)).await });
        GroupCommit(queue)
    }

    /// Queues a proposal, and returns where its result arrives. None arrives if Raft ends: the proposal may then be in the log or not.
    pub(crate) async fn submit(&self, proposal: P) -> oneshot::Receiver<R> {
        let (reply, result) = oneshot::channel();
        // An error drops `reply`.
        _ = self.0.send((proposal, reply)).await;
        result
    }
}

async fn run<P, R, F>(mut inbox: mpsc::Receiver<(P, oneshot::Sender<R>)>, append: impl Fn(Vec<P>) -> F)
where
    F: Future<Output = BoxStream<'static, R>>,
{
    let (mut groups, mut under_way, mut waiting) = (FuturesUnordered::new(), 0, Vec::new());
    loop {
        tokio::select! {
            biased;
            Some(answered) = groups.next() => {
                under_way -= answered;
                continue;
            }
            count = inbox.recv_many(&mut waiting, QUEUE_MAX) => if count == 0 { return },
        }
        under_way += waiting.len();
        let (proposals, replies): (Vec<_>, Vec<_>) = waiting.drain(..).unzip();
        let results = append(proposals).await;
        groups.push(answer(results, replies));
        if let Some(hold) = hold_for(under_way) {
            // The queue is not watched meanwhile, so a new proposal does not wake this thread.
            let all_answered = async {
                while let Some(answered) = groups.next().await {
                    under_way -= answered;
                }
            };
            _ = tokio::time::timeout(hold, all_answered).await;
        }
    }
}

/// How long the next group may wait for so many entries. `None`: not at all.
fn hold_for(entries: usize) -> Option<Duration> {
    let hold = HOLD_PER_ENTRY.saturating_mul(u32::try_from(entries).unwrap_or(u32::MAX));
    (hold >= HOLD_MIN).then_some(hold.min(HOLD_MAX))
}

/// Passes on the results of one group, and returns its size.
async fn answer<R>(mut results: BoxStream<'static, R>, replies: Vec<oneshot::Sender<R>>) -> usize {
    let count = replies.len();
    for reply in replies {
        let Some(result) = results.next().await else { break };
        // The caller may have gone.
        _ = reply.send(result);
    }
    count
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use tokio::time::{Instant, sleep, sleep_until};

    use super::*;

    const MILLISECOND: Duration = Duration::from_millis(1);

    /// A proposal's result: itself, the size of its group, and when that was appended.
    type Queue = GroupCommit<u32, (u32, usize, Duration)>;

    /// Over a Raft that needs `latency` for each group.
    fn start(tasks: &Tasks, latency: Duration) -> Queue {
        let began = Instant::now();
        GroupCommit::start(tasks, move |group: Vec<u32>| async move {
            let (size, appended) = (group.len(), Instant::now());
            let result = move |proposal| async move {
                sleep_until(appended + latency).await;
                (proposal, size, appended - began)
            };
            futures::stream::iter(group).then(result).boxed()
        })
    }

    async fn submit(queue: &Queue, proposals: Range<u32>) -> Vec<oneshot::Receiver<(u32, usize, Duration)>> {
        let results = futures::stream::iter(proposals).then(|proposal| queue.submit(proposal)).collect().await;
        sleep(MILLISECOND).await;
        results
    }

    #[tokio::test(start_paused = true)]
    async fn a_few_proposals_do_not_wait_for_each_other() {
        let queue = start(&Tasks::default(), 100 * MILLISECOND);
        submit(&queue, 0..1).await;
        assert_eq!(submit(&queue, 1..2).await.remove(0).await, Ok((1, 1, MILLISECOND)));
    }

    #[tokio::test(start_paused = true)]
    async fn proposals_behind_a_large_group_go_together_when_it_is_answered_or_overdue() {
        for (latency, appended) in [(5 * MILLISECOND, 5 * MILLISECOND), (1000 * MILLISECOND, HOLD_MAX)] {
            let queue = start(&Tasks::default(), latency);
            submit(&queue, 0..100).await;
            let results = [submit(&queue, 100..102).await, submit(&queue, 102..105).await];
            for (proposal, result) in (100..).zip(results.into_iter().flatten()) {
                assert_eq!(result.await, Ok((proposal, 5, appended)));
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn no_caller_waits_for_a_node_that_has_stopped() {
        let tasks = Tasks::default();
        let queue = start(&tasks, 1000 * MILLISECOND);
        let (appended, held) = (submit(&queue, 0..100).await, submit(&queue, 100..101).await);
        tasks.stop();
        tasks.join().await;
        for result in [appended, held, submit(&queue, 101..102).await].into_iter().flatten() {
            assert!(result.await.is_err());
        }
    }
}
