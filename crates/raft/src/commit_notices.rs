//! [`CommitNotices`]: a leader tells a follower of a commit with the next entry, unless a read or a write at that follower waits for it.
//!
//! Openraft follows each commit with a *notice*: an append request without entries. With few clients these are half of all messages, and
//! they are sent just when the client's answer is. So a notice is held for a moment, and a later request, which says as much, replaces it.
//!
//! Always: only notices are dropped, or delayed for [`HOLD_MAX`]; the order of requests is kept.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::{Stream, StreamExt};
use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;
use storage::proof::Proven;
use tokio::sync::Notify;
use types::{Index, NodeId};

use crate::config::{Entry, TypeConfig};

/// How long a notice waits for a request that replaces it. Several times as long as one client needs from an answer to its next write.
const HOLD_MAX: Duration = Duration::from_millis(5);

type Request = AppendEntriesRequest<TypeConfig>;

/// Commit notices per follower. A follower that waits speeds up only its own.
#[derive(Default)]
pub(crate) struct CommitNotices(Mutex<BTreeMap<NodeId, Arc<FollowerNotices>>>);

impl CommitNotices {
    pub(crate) fn of(&self, follower: &NodeId) -> Arc<FollowerNotices> {
        let mut followers = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(notices) = followers.get(follower) {
            return Arc::clone(notices);
        }
        // Forgets followers without a stream, such as removed ones. The first request of a new stream has the newest commit.
        followers.retain(|_, notices| Arc::strong_count(notices) > 1);
        Arc::clone(followers.entry(follower.clone()).or_default())
    }
}

/// Which commits one follower waits for. Shared by all streams to it.
#[derive(Default)]
pub(crate) struct FollowerNotices {
    /// The highest index that it waits for.
    awaited: AtomicU64,
    raised: Notify,
}

impl FollowerNotices {
    /// The follower waits until it has applied `index`: no notice is held until it was told that this is committed.
    pub(crate) fn hurry(&self, index: Index) {
        if self.awaited.fetch_max(index.0, Ordering::Relaxed) < index.0 {
            self.raised.notify_waiters();
        }
    }

    /// The requests of one stream, without the notices that others replace in time.
    pub(crate) fn coalesce(self: Arc<Self>, requests: impl Stream<Item = Request> + Unpin) -> impl Stream<Item = Request> {
        // `told`: the commit index of the request before. The first is never held, because a heartbeat is a stream of one request.
        futures::stream::unfold((self, requests.fuse(), None), |(notices, mut requests, told)| async move {
            let mut request = requests.next().await?;
            if let Some(told) = told.filter(|_| request.entries.is_empty()) {
                request = notices.hold(request, told, &mut requests).await;
            }
            if let Some(entry) = request.entries.iter().rfind(|entry| !is_ordinary(entry)) {
                notices.hurry(Index(entry.log_id.index()));
            }
            let told = request.leader_commit.as_ref().map_or(0, |commit| commit.index());
            Some((request, (notices, requests, Some(Index(told)))))
        })
    }

    /// Returns the next request with entries, or the newest notice once it must be sent.
    async fn hold(&self, mut notice: Request, told: Index, requests: &mut (impl Stream<Item = Request> + Unpin)) -> Request {
        let mut due = std::pin::pin!(tokio::time::timeout(HOLD_MAX, self.awaited_after(told)));
        loop {
            tokio::select! {
                biased;
                next = requests.next() => match next {
                    Some(next) if next.entries.is_empty() => notice = next,
                    Some(next) => return next,
                    None => return notice,
                },
                _ = &mut due => return notice,
            }
        }
    }

    async fn awaited_after(&self, told: Index) {
        loop {
            let raised = self.raised.notified();
            if self.awaited.load(Ordering::Relaxed) > told.0 {
                return;
            }
            raised.await;
        }
    }
}

/// Whether an entry only changes records behind the barrier, which are read by a read index. Nodes act on all others as soon as they are committed: a
/// membership, a seal, a rekey. And the stream to a removed member ends right after that.
fn is_ordinary(entry: &Entry) -> bool {
    let EntryPayload::Normal(proposal) = &entry.payload else { return false };
    Proven::decode(&proposal.batch).is_ok_and(|proven| proven.signature.is_none())
}

#[cfg(test)]
mod tests {
    use openraft::entry::RaftEntry as _;
    use storage::proof::{Draft, SIGNATURE_BYTES, TAG_BYTES};
    use tokio::time::{Instant, sleep_until};
    use types::{Position, Term, Timestamp};

    use super::*;
    use crate::codec;
    use crate::config::{LogId, Vote};

    fn id(index: u64) -> LogId {
        codec::log_id_of(Position { term: Term(1), index: Index(index) })
    }

    fn notice(commit: u64) -> Request {
        Request { vote: Vote::new_committed(1, NodeId::from(1)), prev_log_id: None, entries: Vec::new(), leader_commit: Some(id(commit)) }
    }

    fn proven(index: u64, is_signed: bool) -> Entry {
        let sign = is_signed.then_some(|_: &[u8]| [0; SIGNATURE_BYTES]);
        let batch = Draft { id: 0, anchor: Index(0), change: &[] }.prove(1, |_| [0; TAG_BYTES], sign);
        Entry::new_normal(id(index), codec::propose(Timestamp(0), batch))
    }

    /// An ordinary entry, when all before it are committed.
    fn write(index: u64) -> Request {
        Request { entries: vec![proven(index, false)], ..notice(index - 1) }
    }

    /// Offers each request at its millisecond, on a stream that stays open. Returns millisecond, entries and commit index of those that are sent.
    async fn sent(notices: &Arc<FollowerNotices>, offered: Vec<(u64, Request)>) -> Vec<(u128, usize, u64)> {
        let began = Instant::now();
        let requests = futures::stream::iter(offered).then(async |(at, request)| {
            sleep_until(began + Duration::from_millis(at)).await;
            request
        });
        let requests = Arc::clone(notices).coalesce(Box::pin(requests.chain(futures::stream::pending())));
        let describe = |request: Request| (began.elapsed().as_millis(), request.entries.len(), request.leader_commit.unwrap().index());
        requests.take_until(sleep_until(began + Duration::from_secs(1))).map(describe).collect().await
    }

    #[tokio::test(start_paused = true)]
    async fn the_next_entry_replaces_a_notice_and_the_last_notice_is_sent_late() {
        let offered = vec![(0, write(1)), (1, notice(1)), (2, write(2)), (3, notice(2))];
        assert_eq!(sent(&Arc::default(), offered).await, [(0, 1, 0), (2, 1, 1), (8, 0, 2)]);
    }

    #[tokio::test(start_paused = true)]
    async fn newer_notices_do_not_extend_the_wait() {
        let offered = vec![(0, write(9)), (1, notice(9)), (3, notice(10)), (5, notice(11)), (7, notice(12))];
        assert_eq!(sent(&Arc::default(), offered).await, [(0, 1, 8), (6, 0, 11), (12, 0, 12)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_heartbeat_is_not_held() {
        assert_eq!(sent(&Arc::default(), vec![(0, notice(4))]).await, [(0, 0, 4)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_that_is_waited_for_is_told_at_once_and_later_ones_are_not() {
        let notices = Arc::default();
        let offered = vec![(0, write(1)), (1, notice(1)), (20, write(2)), (21, notice(2))];
        let (sent, ()) = tokio::join!(sent(&notices, offered), async {
            tokio::time::sleep(Duration::from_millis(2)).await;
            notices.hurry(Index(1));
        });
        assert_eq!(sent, [(0, 1, 0), (2, 0, 1), (20, 1, 1), (26, 0, 2)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_is_told_at_once_only_to_the_follower_that_waits_for_it() {
        let notices = CommitNotices::default();
        let [waiting, idle] = [2, 3].map(|node| notices.of(&NodeId::from(node)));
        notices.of(&NodeId::from(2)).hurry(Index(1));
        let offered = || vec![(0, write(1)), (1, notice(1))];
        assert_eq!(sent(&waiting, offered()).await, [(0, 1, 0), (1, 0, 1)]);
        assert_eq!(sent(&idle, offered()).await, [(0, 1, 0), (6, 0, 1)]);
    }

    #[test]
    fn followers_without_a_stream_are_forgotten() {
        let notices = CommitNotices::default();
        let _stream = notices.of(&NodeId::from(1));
        (2..100).for_each(|node| drop(notices.of(&NodeId::from(node))));
        assert_eq!(notices.0.lock().unwrap().keys().collect::<Vec<_>>(), [&NodeId::from(1), &NodeId::from(99)]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_commit_of_all_but_ordinary_entries_is_told_at_once() {
        let unproven = Entry::new_normal(id(5), codec::propose(Timestamp(0), bytes::Bytes::new()));
        for entry in [Entry::new_blank(id(5)), proven(5, true), unproven] {
            let request = Request { entries: vec![entry], ..notice(4) };
            assert_eq!(sent(&Arc::default(), vec![(0, request), (1, notice(5))]).await, [(0, 1, 4), (1, 0, 5)]);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_that_ends_gives_up_its_notice() {
        let requests = Arc::new(FollowerNotices::default()).coalesce(futures::stream::iter([write(1), notice(1)]));
        assert_eq!(requests.count().await, 2);
    }
}
