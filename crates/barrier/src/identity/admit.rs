//! The cluster's side of a join and of a renewal, on an open node: whom it takes in, and for whom it signs.
//!
//! Always: a node becomes a member only after the use of its token was recorded; a node id that is a member's is refused to every other key;
//! a certificate is signed for a member on its pinned key only; a node becomes a member only after that was written into the journal. Nothing
//! is kept for an attempt that is refused but an entry there, of which the journal limits how many there are.

use std::net::SocketAddr;
use std::time::Duration;

use crypto::constant_time_eq;
use prost::Message;
use proto::{peer, stored};
use raft::{ChangeError, ChangeOptions, KeyPin, Member, MemberChange, Refusal, RefusalKind};
use storage::feature_level::LevelError;
use types::{FeatureLevels, NodeId, Revision, Timestamp};

use super::JoinSecret;
use super::authority::{Authority, AuthorityError, NodeKey};
use super::token::Record;
use super::wire::{self, Joined, Received, SealedRequest};
use crate::barrier::{AccessError, Barrier, CommitError};
use crate::journal::{Act, Entry, JoinedBy};
use crate::level::told_levels;
use crate::name::Name;
use crate::plan::Plan;
use crate::records::RecordError;
use crate::view::ViewError;

/// How long a join waits for its turn to change the members.
const TAKE_IN_MAX: Duration = Duration::from_secs(15);
/// For how long a token is good again for a node that has used it and is no member: it may have been cut off half-way.
const JOIN_AGAIN_MAX: Duration = Duration::from_secs(600);
/// How often a record is written anew because it was changed meanwhile.
const COMMIT_TRIES_MAX: usize = 8;

/// Why a node did not join. What is told before the sender has shown that it knows a secret says nothing of the cluster.
#[derive(Debug, thiserror::Error)]
pub enum JoinRefusal {
    /// This node cannot tell.
    #[error("this node is sealed: ask an open one")]
    Sealed,
    /// It is no request.
    #[error("malformed join request")]
    Malformed,
    /// The challenge is too old, or another cluster's.
    #[error("the challenge is not one that this cluster gave lately: ask for one again, and see that the nodes' clocks agree")]
    Challenge,
    /// No such token, or its secret is another; or shares of another cluster.
    #[error("there is no such join token, or its secret is another (`conclave operator join-token` makes one)")]
    Unknown,
    /// What was shown is no share of this cluster.
    #[error("share {0} is none that opens this cluster")]
    Share(u8),
    /// The cluster's seals are of a release that let nobody join by shares in this way.
    #[error(
        "the cluster's shares bring no node in, as they are of an older release: rekey it (`conclave operator rekey`), or join by a token"
    )]
    NoJoinKey,
    /// The token is over.
    #[error("the join token has expired (`conclave operator join-token` makes another)")]
    Expired,
    /// The token has brought in another node, or one that was removed since.
    #[error("the join token has been used by node {0} (`conclave operator join-token` makes another)")]
    Used(String),
    /// The token is for another node.
    #[error("the join token is for node {0}")]
    OtherNode(String),
    /// The node would join a cluster of another name.
    #[error("this is cluster {found:?}, not {wanted:?} (set cluster_name to {found:?})")]
    OtherCluster {
        /// This one.
        found: String,
        /// What was asked for.
        wanted: String,
    },
    /// One of the node's facts cannot be.
    #[error("{0}")]
    Facts(String),
    /// There is a member of this id.
    #[error(
        "node {0} is a member of this cluster already, with another key: a node id is for life (remove it first: `conclave operator members remove {0}`; or choose another)"
    )]
    IsMember(NodeId),
    /// A member has this address.
    #[error("{address} is the cluster_addr of member {member} (each node has its own)")]
    AddressTaken {
        /// Which.
        address: String,
        /// Whose.
        member: NodeId,
    },
    /// The nodes of this cluster get their certificates from operators.
    #[error("the certificates of this cluster's nodes are brought by its operators, so nobody joins by a token (see docs/operate/join.md)")]
    NotManaged,
    /// Its release does not know what the cluster's members write.
    #[error("this node's release does not fit the cluster: {0}")]
    Level(LevelError),
    /// It may work later, or at another node.
    #[error("the node cannot be taken in now: {0}")]
    NotNow(String),
    /// Something here is broken.
    #[error("the node cannot be taken in: {0}")]
    Failed(String),
}

impl JoinRefusal {
    /// Whether the sender was refused, and not put off.
    pub fn is_by_the_cluster(&self) -> bool {
        !matches!(self, JoinRefusal::Sealed | JoinRefusal::NotNow(_) | JoinRefusal::Failed(_))
    }
}

/// Why a node's certificate was not renewed.
#[derive(Debug, thiserror::Error)]
pub enum RenewRefusal {
    /// This node cannot tell.
    #[error("this node is sealed: ask an open one")]
    Sealed,
    /// Not a certificate request.
    #[error("malformed certificate request")]
    Malformed,
    /// Not one of a member that has joined by itself.
    #[error("no member of this id has this key")]
    NotAMember,
    /// Something here is broken, or there is no quorum.
    #[error("no certificate now: {0}")]
    Failed(String),
}

impl From<AccessError> for JoinRefusal {
    fn from(error: AccessError) -> JoinRefusal {
        match error {
            AccessError::Sealed => JoinRefusal::Sealed,
            AccessError::Read(error) => JoinRefusal::NotNow(error.to_string()),
        }
    }
}

impl From<ViewError> for JoinRefusal {
    fn from(error: ViewError) -> JoinRefusal {
        match error {
            ViewError::Sealed => JoinRefusal::Sealed,
            error => JoinRefusal::Failed(error.to_string()),
        }
    }
}

impl From<CommitError> for JoinRefusal {
    fn from(error: CommitError) -> JoinRefusal {
        match error {
            CommitError::Sealed => JoinRefusal::Sealed,
            error => JoinRefusal::NotNow(error.to_string()),
        }
    }
}

impl From<RecordError> for JoinRefusal {
    fn from(error: RecordError) -> JoinRefusal {
        JoinRefusal::Failed(error.to_string())
    }
}

impl From<AuthorityError> for JoinRefusal {
    fn from(error: AuthorityError) -> JoinRefusal {
        JoinRefusal::Failed(error.to_string())
    }
}

impl From<JoinRefusal> for RenewRefusal {
    fn from(error: JoinRefusal) -> RenewRefusal {
        match error {
            JoinRefusal::Sealed => RenewRefusal::Sealed,
            error => RenewRefusal::Failed(error.to_string()),
        }
    }
}

/// A new certificate, and who has signed it. DER, both.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Renewed {
    /// The node's.
    pub certificate: Vec<u8>,
    /// The authority's own.
    pub authority: Vec<u8>,
}

/// A request whose sender has shown that it knows the secret.
struct Believed {
    received: Received,
    secret: JoinSecret,
    /// `None`: by shares.
    token: Option<Record>,
    now: Timestamp,
}

/// A node that asked rightly, as it would be a member.
struct Candidate {
    id: NodeId,
    member: Member,
    key: NodeKey,
    non_voter: bool,
    feature_levels: FeatureLevels,
}

impl Barrier {
    /// What a node that would join sends back with its request; and, where shares bring nodes in, what it needs to show one
    /// ([`JoinOutline`](super::JoinOutline)), else nothing. `None`: sealed.
    ///
    /// Nothing is kept of it. Anybody may ask, and is told no more than by the seal status.
    pub fn join_challenge(&self) -> Result<Option<(bytes::Bytes, bytes::Bytes)>, RecordError> {
        let Some(records) = self.records_here()? else { return Ok(None) };
        let now = self.inner.clock.now();
        let challenge = self.keys().with_all(|held| wire::challenge(held.keyring_key, now, &*self.inner.rng));
        let is_by_shares = records.seals.join_public_keys().next().is_some();
        let outline = if is_by_shares { records.seals.outline().encode_to_vec().into() } else { bytes::Bytes::new() };
        Ok(challenge.map(|challenge| (challenge, outline)))
    }

    /// Takes a node in that knows the secret of a join token, or the cluster's shares: makes it a member, and signs its certificate,
    /// valid for `life`. `remote`: from where it asks.
    ///
    /// The same node may ask again, should it not have got the answer. From the moment that it has shown what it knows, the call goes on to its
    /// end also when it is dropped, and `kept` is kept as long: a join that is done by half is none that somebody may choose.
    pub async fn answer_join(
        &self,
        sealed: &SealedRequest,
        life: Duration,
        remote: SocketAddr,
        kept: impl Send + 'static,
    ) -> Result<SealedRequest, JoinRefusal> {
        let answered = match self.believe(sealed).await {
            Ok(believed) => {
                let barrier = self.clone();
                let taking = self.inner.tasks.spawn(async move {
                    let answered = barrier.admit_node(believed, life, remote).await;
                    drop(kept);
                    answered
                });
                taking.await.unwrap_or_else(|_| Err(JoinRefusal::NotNow("this node is stopping".into())))
            }
            Err(refusal) => Err(refusal),
        };
        if let Err(refusal) = &answered
            && refusal.is_by_the_cluster()
        {
            self.journal(Entry::new(Act::JoinRefused { reason: refusal.to_string() }).remote(Some(remote)));
        }
        answered
    }

    /// A request of somebody who knows the secret that he names.
    async fn believe(&self, sealed: &SealedRequest) -> Result<Believed, JoinRefusal> {
        let received = Received::decode(sealed).ok_or(JoinRefusal::Malformed)?;
        let now = self.inner.clock.now();
        let fresh = self.keys().with_all(|held| wire::is_fresh(held.keyring_key, &received.request.challenge, now));
        if !fresh.ok_or(JoinRefusal::Sealed)? {
            return Err(JoinRefusal::Challenge);
        }
        let (secret, token) = if received.request.token_id.is_empty() {
            let seals = self.records_here()?.ok_or(JoinRefusal::Sealed)?.seals;
            let public_keys: Vec<Vec<u8>> = seals.join_public_keys().map(<[u8]>::to_vec).collect();
            if public_keys.is_empty() {
                return Err(JoinRefusal::NoJoinKey);
            }
            let of_shares = |held: crate::keys::Held<'_>| {
                seals.check(held.keyring_key).map(|()| JoinSecret::of_shares_here(held.keyring_key, public_keys))
            };
            let secret = self.keys().with_all(of_shares).ok_or(JoinRefusal::Sealed)?;
            (secret.map_err(|error| JoinRefusal::Failed(error.to_string()))?, None)
        } else {
            let id = hex::encode(&received.request.token_id);
            let token = Record::read(&self.view().await?, &id)?.ok_or(JoinRefusal::Unknown)?;
            (token.secret().ok_or(JoinRefusal::Unknown)?, Some(token))
        };
        if received.is_by(&secret) { Ok(Believed { received, secret, token, now }) } else { Err(JoinRefusal::Unknown) }
    }

    async fn admit_node(&self, believed: Believed, life: Duration, remote: SocketAddr) -> Result<SealedRequest, JoinRefusal> {
        let Believed { received, secret, token, now } = believed;
        let mut candidate = self.candidate(&received).await?;
        if let Some(token) = &token {
            candidate.non_voter |= token.record.non_voter;
            self.use_token(&token.id, &candidate, now, false).await?;
        }
        let by = token.as_ref().map_or(JoinedBy::Shares, |token| JoinedBy::Token { id: token.id.clone() });
        self.take_in(&candidate, by, remote).await?;
        if let Some(token) = &token {
            self.use_token(&token.id, &candidate, now, true).await?;
        }
        self.welcome(&received, &secret, &candidate, life).await
    }

    /// What the sender would be, if that can be.
    async fn candidate(&self, received: &Received) -> Result<Candidate, JoinRefusal> {
        let request = &received.request;
        let cluster_name = self.cluster_name()?;
        if request.cluster_name != cluster_name {
            return Err(JoinRefusal::OtherCluster { found: cluster_name, wanted: request.cluster_name.chars().take(80).collect() });
        }
        let id = NodeId::parse(&request.node_id).map_err(|error| JoinRefusal::Facts(error.to_string()))?;
        for (name, address, schemes) in [
            ("cluster_addr", &request.cluster_address, &["https://"][..]),
            ("api_addr", &request.api_address, &["https://", "http://"][..]),
        ] {
            let is_fine = address.len() <= 300
                && address.bytes().all(|byte| byte.is_ascii_graphic())
                && schemes.iter().any(|scheme| address.len() > scheme.len() && address.starts_with(scheme));
            if !is_fine {
                return Err(JoinRefusal::Facts(format!("{name} is no URL that other nodes could use")));
            }
        }
        let feature_levels = told_levels(request.feature_level_min, request.feature_level_max);
        self.check_levels(feature_levels)?;
        let key = NodeKey::parse(&request.certificate_request).map_err(|_| JoinRefusal::Malformed)?;
        let member = Member {
            cluster_address: request.cluster_address.clone(),
            api_address: request.api_address.clone(),
            key: Some(key.pin()),
            non_voter: request.non_voter,
            ..Member::default()
        };
        Ok(Candidate { id, member, key, non_voter: request.non_voter, feature_levels })
    }

    /// Whether a release of these levels can be one of this cluster.
    fn check_levels(&self, levels: FeatureLevels) -> Result<(), JoinRefusal> {
        let level = self.inner.raft.watch_feature_level().borrow().clone();
        level.check(levels).map_err(JoinRefusal::Level)
    }

    /// Records that a node uses a token; `joined`: that it has become a member by it.
    async fn use_token(&self, id: &str, candidate: &Candidate, now: Timestamp, joined: bool) -> Result<(), JoinRefusal> {
        for _ in 0..COMMIT_TRIES_MAX {
            let view = self.view().await?;
            let mut token = Record::read(&view, id)?.ok_or(JoinRefusal::Unknown)?;
            if Timestamp(token.record.expires_ms) <= now {
                return Err(JoinRefusal::Expired);
            }
            if !token.record.node_id.is_empty() && token.record.node_id != candidate.id.as_str() {
                return Err(JoinRefusal::OtherNode(token.record.node_id));
            }
            let key = candidate.key.pin();
            let used = stored::JoinTokenUse {
                node_id: candidate.id.to_string(),
                key_sha256: key.0.to_vec(),
                used_ms: token.record.r#use.as_ref().map_or(now.0, |used| used.used_ms),
                joined,
                unknown_fields: token.record.r#use.as_ref().and_then(|used| used.unknown_fields.clone()),
            };
            match &token.record.r#use {
                Some(before) if !is_good_again(before, &used, self.is_member(&candidate.id, key), now) => {
                    return Err(JoinRefusal::Used(before.node_id.clone()));
                }
                Some(before) if before.joined || *before == used => return Ok(()),
                _ => {}
            }
            token.record.r#use = Some(used);
            let mut plan = Plan::new();
            token.put(&mut plan);
            match self.commit(&view, &plan).await {
                Ok(_) => return Ok(()),
                Err(CommitError::Conflict) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Err(JoinRefusal::NotNow("the token is used by several nodes at once".into()))
    }

    fn is_member(&self, id: &NodeId, key: KeyPin) -> bool {
        self.inner.raft.peer(id).is_some_and(|peer| peer.member.key == Some(key))
    }

    /// Makes a node a member. It replicates first; autopilot gives it its vote once it has caught up and proven stable.
    async fn take_in(&self, candidate: &Candidate, by: JoinedBy, remote: SocketAddr) -> Result<(), JoinRefusal> {
        let Candidate { id, member, .. } = candidate;
        let members = self.inner.raft.status().members;
        if !members.iter().any(|other| other.id == self.inner.members.facts.node_id && other.member.key.is_some()) {
            return Err(JoinRefusal::NotManaged);
        }
        if let Some(there) = members.iter().find(|other| other.id == *id) {
            if there.member.key.is_none() || there.member.key != member.key {
                return Err(JoinRefusal::IsMember(id.clone()));
            }
            // It has not got the answer. Who may ask so may ask often.
            self.journal(Entry::new(Act::CertificateSigned { member: id.clone() }).remote(Some(remote)));
            return Ok(());
        }
        if let Some(there) = members.iter().find(|other| other.member.cluster_address == member.cluster_address) {
            return Err(JoinRefusal::AddressTaken { address: member.cluster_address.clone(), member: there.id.clone() });
        }
        // It may have been raised since that was looked at.
        self.check_levels(candidate.feature_levels)?;
        let entry = Entry::new(Act::NodeJoined { member: id.clone(), key: candidate.key.pin().to_string(), by }).remote(Some(remote));
        // First: nobody becomes a member without a record of it.
        self.inner
            .apply_observer
            .journal
            .record(entry)
            .map_err(|error| JoinRefusal::NotNow(format!("no record of it can be made ({error})")))?;
        let change = MemberChange::Add { id: id.clone(), member: Member { non_voter: candidate.non_voter, ..member.clone() } };
        let changing = self.inner.raft.change_members(change, ChangeOptions::default());
        match tokio::time::timeout(TAKE_IN_MAX, changing).await {
            Ok(Ok(_)) => {
                tracing::info!(node = %id, address = member.cluster_address, "a node has joined");
                Ok(())
            }
            // The leader knew better than this replica. Of two nodes of one id at once, the first is the member.
            Ok(Err(ChangeError::Refused(Refusal { kind: RefusalKind::AlreadyMember | RefusalKind::Other, text }))) => {
                Err(JoinRefusal::Facts(text))
            }
            Ok(Err(error)) => Err(JoinRefusal::NotNow(error.to_string())),
            Err(_) => Err(JoinRefusal::NotNow(format!("other changes of the members took longer than {TAKE_IN_MAX:?}"))),
        }
    }

    /// The answer to a node that is a member now.
    async fn welcome(
        &self,
        received: &Received,
        secret: &JoinSecret,
        candidate: &Candidate,
        life: Duration,
    ) -> Result<SealedRequest, JoinRefusal> {
        let cluster_name = self.cluster_name()?;
        let authority = self.authority().await?;
        let rng = &*self.inner.rng;
        let certificate = authority.sign(&cluster_name, &candidate.id, &candidate.key, life, self.inner.clock.now(), rng)?;
        let records = self.records_here()?.ok_or(JoinRefusal::Sealed)?;
        let mut members: Vec<_> = self.inner.raft.status().members.into_iter().map(|info| (info.id, info.member)).collect();
        if !members.iter().any(|(id, _)| *id == candidate.id) {
            // This replica has not applied it yet.
            members.push((candidate.id.clone(), candidate.member.clone()));
        }
        let joined = Joined {
            cluster_id: records.seals.cluster_id,
            authority: authority.certificate().to_vec(),
            certificate,
            seal_epoch: records.epoch,
            members,
        };
        Ok(received.answer(secret, &joined, &cluster_name))
    }

    /// A certificate for a member on its pinned key, valid for `life`: whoever asks has shown by the request itself that it holds that key.
    pub async fn renew_certificate(&self, node_id: &NodeId, certificate_request: &[u8], life: Duration) -> Result<Renewed, RenewRefusal> {
        let key = NodeKey::parse(certificate_request).map_err(|_| RenewRefusal::Malformed)?;
        // As of now: a node that was removed a moment ago is none of ours.
        self.view().await.map_err(JoinRefusal::from)?;
        if !self.is_member(node_id, key.pin()) {
            return Err(RenewRefusal::NotAMember);
        }
        let authority = self.authority().await?;
        let cluster_name = self.cluster_name()?;
        self.journal(Entry::new(Act::CertificateSigned { member: node_id.clone() }));
        let signed = authority.sign(&cluster_name, node_id, &key, life, self.inner.clock.now(), &*self.inner.rng);
        let certificate = signed.map_err(|error| RenewRefusal::Failed(error.to_string()))?;
        Ok(Renewed { certificate, authority: authority.certificate().to_vec() })
    }

    /// What a member asks of this one: a certificate, valid for `life`.
    pub async fn peer_renew(
        &self,
        caller: &NodeId,
        request: &peer::RenewRequest,
        life: Duration,
    ) -> Result<peer::RenewResponse, RenewRefusal> {
        let Renewed { certificate, authority } = self.renew_certificate(caller, &request.certificate_request, life).await?;
        Ok(peer::RenewResponse { certificate: certificate.into(), authority: authority.into() })
    }

    /// Asks the other members, one after the other, for a certificate on the key of `certificate_request`; answers that and the certificate of the
    /// authority that has signed it. DER, both. Only members whose keys are pinned are asked: what they say of the authority is believed.
    pub async fn renew_at_peers(&self, certificate_request: &[u8]) -> Result<Renewed, RenewRefusal> {
        let request = peer::RenewRequest { certificate_request: certificate_request.to_vec().into() };
        let mut why = "there is no other member to ask".to_owned();
        for other in self.inner.members.others().into_iter().filter(|other| other.member.key.is_some()) {
            let id = other.id.clone();
            match self.inner.members.peers.renew(other, request.clone()).await {
                Ok(renewed) => {
                    return Ok(Renewed { certificate: renewed.certificate.to_vec(), authority: renewed.authority.to_vec() });
                }
                Err(error) => why = format!("{id}: {error}"),
            }
        }
        Err(RenewRefusal::Failed(why))
    }

    /// The certificate of the cluster's authority; DER. The authority is made if there is none.
    pub async fn authority_certificate(&self) -> Result<Vec<u8>, RenewRefusal> {
        Ok(self.authority().await?.certificate().to_vec())
    }

    /// The cluster's authority; made at the first need.
    async fn authority(&self) -> Result<Authority, JoinRefusal> {
        for _ in 0..COMMIT_TRIES_MAX {
            let view = self.view().await?;
            let found = view.read(&Authority::name())?;
            if let Some(record) = found.value {
                // EXPOSE: the record is decoded.
                return Ok(Authority::decode(record.expose())?);
            }
            let made = Authority::generate(&self.cluster_name()?, self.inner.clock.now())?;
            let mut plan = Plan::new();
            plan.expect(Authority::name(), Revision::ABSENT);
            plan.put(Authority::name(), made.encode());
            match self.commit(&view, &plan).await {
                Ok(_) => tracing::info!("the cluster's certificate authority was made"),
                Err(CommitError::Conflict) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Err(JoinRefusal::NotNow("the authority's record changes all the time".into()))
    }

    fn cluster_name(&self) -> Result<String, JoinRefusal> {
        Ok(self.records_here()?.ok_or(JoinRefusal::Sealed)?.seals.cluster_name)
    }

    /// Forgets what was kept of nodes that are no members any more. On the leader, now and then.
    pub(crate) async fn forget_removed(&self) {
        loop {
            tokio::select! {
                biased;
                () = self.inner.stop.cancelled() => return,
                () = tokio::time::sleep(FORGET_PAUSE) => {}
            }
            if self.leads()
                && !self.is_sealed()
                && let Err(error) = self.forget_now().await
            {
                tracing::debug!(%error, "forget nodes that were removed");
            }
        }
    }

    async fn forget_now(&self) -> Result<(), JoinRefusal> {
        let view = self.view().await?;
        let mut plan = Plan::new();
        for child in view.children(&Name::new("core/rejoin"))? {
            let is_gone = NodeId::parse(child.as_str()).is_ok_and(|id| self.inner.raft.peer(&id).is_none());
            if is_gone {
                plan.delete(Name::new(&format!("core/rejoin/{}", child.as_str())));
            }
        }
        self.plan_to_forget_left_out(&view, &mut plan)?;
        if !plan.is_empty() {
            self.commit(&view, &plan).await?;
        }
        Ok(())
    }
}

/// Whether a token that was used `before` is good for the use `now`.
///
/// For the same node and key only; and once that is not a member, only while the first use may not have come to its end. What the record says of
/// that end is not enough: it may be missing (a crash, no quorum), and then a node that was removed would come back for as long as the token
/// lives.
fn is_good_again(before: &stored::JoinTokenUse, used: &stored::JoinTokenUse, is_member: bool, now: Timestamp) -> bool {
    let is_same = before.node_id == used.node_id && constant_time_eq(&before.key_sha256, &used.key_sha256);
    let age = Duration::from_millis(now.0.saturating_sub(before.used_ms));
    is_same && (is_member || (!before.joined && age <= JOIN_AGAIN_MAX))
}

/// How often the leader looks for what removed nodes have left.
const FORGET_PAUSE: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_use_of_a_token_that_was_cut_off_is_no_leave_to_come_back_for_as_long_as_it_lives() {
        let by = |node: &str, key: u8, joined| stored::JoinTokenUse {
            unknown_fields: None,
            node_id: node.into(),
            key_sha256: vec![key; 32],
            used_ms: 1_000,
            joined,
        };
        let late = 1_000 + u64::try_from(JOIN_AGAIN_MAX.as_millis()).unwrap();
        for (before, used, is_member, now, is_good) in [
            (by("n2", 1, true), by("n2", 1, true), true, late + 1, true),
            (by("n2", 1, false), by("n2", 1, true), true, late + 1, true),
            (by("n2", 1, false), by("n2", 1, false), false, late, true),
            // It became a member, which was not written down, and was removed.
            (by("n2", 1, false), by("n2", 1, false), false, late + 1, false),
            (by("n2", 1, true), by("n2", 1, false), false, 1_001, false),
            (by("n2", 1, false), by("n2", 2, false), false, 1_001, false),
            (by("n2", 1, false), by("n3", 1, false), true, 1_001, false),
        ] {
            assert_eq!(
                is_good_again(&before, &used, is_member, Timestamp(now)),
                is_good,
                "{} {} {is_member} {now}",
                before.joined,
                used.node_id
            );
        }
    }
}
