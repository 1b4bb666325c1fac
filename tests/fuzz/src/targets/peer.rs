//! What another member says, whatever it is: the node answers or refuses, and goes on. Only a leader's entries are left out: they are believed
//! (docs/threat-model.md, "A malicious node").

use std::time::Duration;

use futures::StreamExt as _;
use prost::Message;
use proto::peer;
use sim::cluster::Cluster;
use sim::dice::Dice;
use sim::disk::Honesty;
use sim::node::Life;
use sim::trace::{Shown, Trace};
use tokio::runtime::Builder;
use tokio::time::timeout;
use types::NodeId;

use crate::driver::Subject;

/// Simulated time that an answer may take.
const ANSWER_MAX: Duration = Duration::from_secs(30);

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let vote = |committed| Some(peer::Vote { term: 3, node_id: "2".into(), committed });
    let last = Some(peer::Position { term: 2, index: 9 });
    let member = peer::Member { node_id: "9".into(), cluster_address: "https://n9:8201".into(), ..peer::Member::default() };
    let change = peer::MemberChange { change: Some(peer::member_change::Change::Add(peer::AddMember { member: Some(member) })) };
    let purpose = Some(peer::Purpose { act: 1, nonce: vec![7; 16].into() });
    let messages = [
        peer::VoteRequest { vote: vote(false), last, ..peer::VoteRequest::default() }.encode_to_vec(),
        peer::AppendRequest { vote: vote(true), previous: last, committed: last, entries: vec![peer::Entry::default()] }.encode_to_vec(),
        peer::SnapshotHeader { vote: vote(true), size_bytes: 100 }.encode_to_vec(),
        peer::TransferLeaderRequest { from: vote(true), to: "1".into(), last }.encode_to_vec(),
        peer::RejoinRequest { node_id: "2".into(), feed: true, ..peer::RejoinRequest::default() }.encode_to_vec(),
        peer::CheckRequest { index: 4 }.encode_to_vec(),
        peer::ReadIndexRequest { quorum: true }.encode_to_vec(),
        peer::ProposeRequest { batches: vec![include_bytes!("../../../golden/storage/batch-v1.bin")[..].into()], from_reserve: true }
            .encode_to_vec(),
        peer::MembershipRequest { change: Some(change), ..peer::MembershipRequest::default() }.encode_to_vec(),
        peer::SubmitRequest { shares: vec![vec![1; 40].into()], purpose: purpose.clone(), ..peer::SubmitRequest::default() }
            .encode_to_vec(),
        peer::ResetRequest { purpose: purpose.clone(), nonce: "a".into(), ..Default::default() }.encode_to_vec(),
        peer::ProgressRequest { purpose }.encode_to_vec(),
        peer::HandOverRequest { keyring_key: vec![1; 32].into(), seal_epoch: 1, only_if_open: false, age_ms: 0 }.encode_to_vec(),
        peer::KeyringKeyRequest { proof: vec![1; 32].into(), ..Default::default() }.encode_to_vec(),
        peer::RenewRequest { certificate_request: vec![1; 32].into() }.encode_to_vec(),
    ];
    (0..).zip(messages).map(|(kind, message)| [&[kind], &message[..]].concat()).collect()
}

/// What became of a message.
fn said<T, E: std::fmt::Display>(outcome: Result<T, E>) -> String {
    outcome.map_or_else(|error| error.to_string(), |_| "answered".into())
}

/// Has a node hear a message of the member `from`; `None`: it is no message.
async fn tell(life: &Life, from: &NodeId, kind: u8, bytes: &[u8]) -> Option<String> {
    fn message<M: Message + Default>(bytes: &[u8]) -> Option<M> {
        M::decode(bytes).ok()
    }
    let (raft, barrier) = (life.raft.inbound(), &life.barrier);
    Some(match kind {
        0 => said(raft.vote(message(bytes)?).await),
        1 => {
            // Of a leader that is none any more.
            let mut request: peer::AppendRequest = message(bytes)?;
            request.vote.as_mut()?.term = 1;
            let requests = futures::stream::iter([Ok::<_, std::convert::Infallible>(request)]);
            raft.append(requests).next().await.map_or_else(|| "refused".into(), said)
        }
        2 => {
            use peer::snapshot_chunk::Part;
            let parts = [Part::Header(message(bytes)?), Part::Data(bytes.to_vec().into())];
            let chunks = parts.map(|part| Ok::<_, std::convert::Infallible>(peer::SnapshotChunk { part: Some(part) }));
            said(raft.snapshot(futures::stream::iter(chunks)).await)
        }
        3 => said(raft.transfer_leader(message(bytes)?).await),
        4 => said(raft.rejoin(message(bytes)?).await),
        5 => format!("{:?}", raft.check(message(bytes)?).await.totals.is_some()),
        6 => format!("{:?}", raft.read_index(from, message(bytes)?).await.outcome.is_some()),
        7 => said(raft.propose(from, message(bytes)?).await),
        8 => said(raft.membership(message(bytes)?).await),
        9 => said(barrier.peer_submit(message(bytes)?)),
        10 => said(barrier.peer_reset(from, &message(bytes)?).await),
        11 => format!("{} shares", barrier.peer_watch(&message(bytes)?).shares.len()),
        12 => said(barrier.peer_hand_over(from, &message(bytes)?)),
        13 => said(barrier.peer_keyring_key(from, &message(bytes)?).await),
        14 => said(barrier.peer_renew(from, &message(bytes)?, barrier::identity::CERTIFICATE_LIFE).await),
        _ => return None,
    })
}

async fn cluster() -> Cluster {
    let mut cluster = Cluster::start(3, Honesty::Honest, Dice::new(1), Trace::new(Shown::Nothing)).await.expect("it starts");
    cluster.initialize().await.expect("it can be initialised");
    cluster.heal().await.expect("it serves");
    cluster
}

pub(super) fn subject() -> Box<Subject> {
    let runtime = Builder::new_current_thread().enable_time().start_paused(true).build().expect("a runtime of one thread");
    let cluster = runtime.block_on(cluster());
    Box::new(move |input| {
        let Some((kind, bytes)) = input.split_first() else { return "nothing".into() };
        runtime.block_on(async {
            // A follower: a leader would do what a member asks for.
            let at = (cluster.leader().unwrap_or_default() + 1) % 3;
            let (life, from) = (cluster.nodes[at].life().expect("it runs"), &cluster.nodes[(at + 1) % 3].id);
            let told = timeout(ANSWER_MAX, tell(&life, from, *kind, bytes)).await.expect("there is an answer in time");
            let has_ended = timeout(Duration::from_millis(1), life.raft.failed()).await;
            assert!(has_ended.is_err(), "the node has ended: {has_ended:?}");
            // By a letter, as numbers make no kind of outcome.
            told.map_or_else(|| "no message".into(), |told| format!("{}: {told}", char::from(b'a' + kind)))
        })
    })
}
