//! Drives the ceremonies of this node: takes shares that are entered here or come from other nodes, and sees to it that they come together.
//!
//! A share is kept where it was entered until it has done its part, and goes on to the coordinator (the Raft leader, sealed or not). That opens
//! the root key once a quorum has come. The root key itself leaves the coordinator only to a node that carries out a key operation
//! ([`crate::key_operation`]), and no node keeps it.

use std::collections::BTreeSet;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use crypto::rng::generate_bytes;
use crypto::{RootKey, Share, ShareDigest};
use proto::peer;
use raft::Peer;
use types::NodeId;
use uuid::{Builder, Uuid};

use super::{Ceremony, CompleteQuorum, Coordinator, Effect, Event, Progress, Purpose, Report, SplitShare, Splits, Submission};
use crate::barrier::{Barrier, SealStatus};
use crate::journal::{Act, Entry, OpenedBy};
use crate::keyring::KeyringError;
use crate::peers::PeerCallError;
use crate::proposals::OrderedAct;
use crate::records::{RecordError, Records};
use crate::sealing::OrderRefused;
use crate::seals::{Recognised, Seals, Split, Unrecognised, UnsealError};
use crate::unseal::{LOOK_PAUSE, milliseconds_ago, milliseconds_since};

/// Shares in one submission, at most.
const SUBMITTED_SHARES_MAX: usize = 2 * crypto::shamir::SHARES_MAX as usize;
/// How long a share for an act waits for the shares that are still on their way to the coordinator, and for a coordinator.
const GATHER_MAX: Duration = Duration::from_secs(12);
const GATHER_PAUSE: Duration = Duration::from_millis(100);

/// Why a share was not accepted. The progress stays as it was.
#[derive(Debug, thiserror::Error)]
pub enum ShareError {
    /// There is nothing to open yet.
    #[error("the cluster is not initialized")]
    NotInitialized,
    /// It has just started or joined, and there is no leader to ask.
    #[error("this node does not have the cluster's records yet: enter the share again in a moment, or at another node")]
    NoRecordsYet,
    /// The shares would go to the very member that is to get no keys.
    #[error(
        "{0} is where the shares come together, so that it cannot be left out: stop it, or cut it off from the others, and try again when another node leads"
    )]
    CannotLeaveOut(NodeId),
    /// Nobody of that name is to be left out.
    #[error("{0:?} is no member (conclave operator members)")]
    NoMember(String),
    /// It says itself that it belongs elsewhere.
    #[error("share {number} is wrong: it is a share of another cluster")]
    OtherCluster {
        /// Its number.
        number: u8,
    },
    /// This cluster's, but of no split that counts.
    #[error(
        "share {number}{} is wrong: it is of an earlier split of this cluster's key (the shares were renewed since), or forged",
        of(holder)
    )]
    OtherSplit {
        /// Its number.
        number: u8,
        /// Whose it was; may be empty.
        holder: String,
    },
    /// A new share where an old one is asked for, or the other way round.
    #[error("share {number}{} is wrong here: it is one of the {given} shares, and the {wanted} ones are asked for", of(holder))]
    WrongSplit {
        /// Its number.
        number: u8,
        /// Whose it is; may be empty.
        holder: String,
        /// "new" or "old".
        given: &'static str,
        /// The other of the two.
        wanted: &'static str,
    },
    /// It counts once.
    #[error("share {number}{} was entered already", of(holder))]
    Repeated {
        /// Its number.
        number: u8,
        /// Whose it is; may be empty.
        holder: String,
    },
    /// A quorum came, and did not open the cluster.
    #[error("the shares are right, but do not open the cluster")]
    Unseal(#[from] UnsealError),
    /// As above.
    #[error("the shares are right, but the keyring does not open")]
    Keyring(#[from] KeyringError),
    /// A peer sent what is no share.
    #[error("malformed share")]
    Malformed(#[from] crypto::ShareParseError),
    /// A peer sent what this version does not know.
    #[error("the other node asks for what this one does not know: run the same version on both")]
    UnknownPurpose,
    /// A seal came in between: the shares that were entered are gone.
    #[error("the cluster or its leader was sealed meanwhile: enter the shares again")]
    SealedMeanwhile,
    /// Somebody has thrown away the shares that had come, and this node did not hear of it.
    #[error("the shares that had come were thrown away meanwhile, and this one with them: enter it again")]
    ResetMeanwhile,
    /// A quorum of a restored snapshot's shares came, and its keys did not authenticate it.
    #[error(
        "the shares are right, but the restored snapshot was changed after it was saved: the records that it had replaced are back \
         (unseal with the shares from before the restore)"
    )]
    SnapshotChanged,
    /// The records cannot be read.
    #[error("read the seal record")]
    Record(#[from] RecordError),
    /// The share is kept at this node, and will be handed on once there is a leader.
    #[error("no leader to hand the share to (it is kept and will be handed on)")]
    NoCoordinator,
    /// As above, for an act, whose last share has to be entered where its outcome is waited for.
    #[error("no leader to hand the share to (it is kept and will be handed on; if it is the last that is needed, enter it again then)")]
    NoCoordinatorForAct,
    /// The coordinator refused.
    #[error("the coordinator refused the share: {0}")]
    Refused(String),
}

fn not_handed_on(purpose: Purpose) -> ShareError {
    if purpose == Purpose::Unseal { ShareError::NoCoordinator } else { ShareError::NoCoordinatorForAct }
}

/// An attempt's nonce in a message; `None`: there is none yet.
fn nonce_of(text: &str) -> Option<Uuid> {
    text.parse().ok()
}

fn of(holder: &str) -> String {
    if holder.is_empty() { String::new() } else { format!(" ({holder}'s)") }
}

/// What a share that was taken has brought.
pub(crate) struct Entered {
    pub(crate) progress: peer::Progress,
    /// Of an act's last share: what the quorum opened.
    pub(crate) root: Option<RootKey>,
    /// The act came to its end meanwhile, by another share or by a cancellation.
    pub(crate) has_ended: bool,
}

/// Whether an act still asks for shares.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wanted {
    Yes,
    No,
    /// There is no leader, or this node is sealed.
    Unknown,
}

/// What came of an event.
#[derive(Default)]
struct Outcome {
    progress: peer::Progress,
    /// Of a key operation's last share: what the quorum opened.
    root: Option<RootKey>,
    /// The attempt has ended or was reset.
    has_ended: bool,
    /// What is to go to the coordinator.
    submission: Option<Submission>,
}

impl Outcome {
    fn entered(self) -> Entered {
        Entered { progress: self.progress, root: self.root, has_ended: self.has_ended }
    }
}

/// What the holder of a share to unseal wants besides.
#[derive(Clone, Default)]
pub(crate) struct UnsealOptions {
    /// The seals become those of the coordinator's configuration.
    pub(crate) migrate: bool,
    /// Members that get no keys by the shares.
    pub(crate) left_out: BTreeSet<NodeId>,
}

/// The message that carries shares to the coordinator; `again`: none of them was entered just now.
fn submit_request(purpose: Purpose, submission: Submission, migrate: bool, again: bool, seal_epoch: u64) -> peer::SubmitRequest {
    peer::SubmitRequest {
        // EXPOSE: shares go to the coordinator, under mutual TLS that ends there.
        shares: submission.shares.iter().map(|share| Bytes::copy_from_slice(share.expose())).collect(),
        purpose: Some(purpose.message()),
        migrate,
        seal_epoch,
        nonce: submission.nonce.map(|nonce| nonce.to_string()).unwrap_or_default(),
        again,
        without: submission.left_out.iter().map(NodeId::to_string).collect(),
        age_ms: submission.entered_at.map_or(0, milliseconds_since),
    }
}

/// The numbers of the shares that have come.
fn numbers_of(progress: &peer::Progress) -> Vec<u8> {
    progress.shares.iter().filter_map(|number| u8::try_from(*number).ok()).collect()
}

impl SplitShare {
    fn of(records: &Records, recognised: &Recognised, share: Share) -> SplitShare {
        let split = records.seals.id_of(recognised.split).expect("a share is recognised as one of a split at hand");
        SplitShare { split: split.to_owned(), share }
    }
}

impl Barrier {
    /// Tells the ceremonies of this node what has happened.
    pub(crate) fn feed(&self, event: Event) -> Vec<Effect> {
        self.inner.apply_observer.feed(event)
    }

    pub(crate) fn ceremony(&self) -> MutexGuard<'_, Ceremony> {
        self.inner.apply_observer.ceremony()
    }

    /// Takes a share for whatever purpose, hands it to the coordinator, and writes down what came of it.
    pub(crate) async fn enter(&self, purpose: Purpose, share: Share, options: &UnsealOptions) -> Result<Entered, ShareError> {
        let records = self.records_for_share().await?;
        let number = share.number();
        let nonce = match purpose {
            Purpose::Unseal => String::new(),
            Purpose::Operation(_, nonce) => nonce.to_string(),
        };
        let recognised = recognise(&records, &share, purpose).inspect_err(|error| {
            self.journal(Entry::new(Act::ShareRefused { reason: error.to_string() }).share(number, None).nonce(&nonce));
        })?;
        self.note_verified(&records.seals, &recognised);
        let entry = |act| Entry::new(act).share(number, Some(&ShareDigest(recognised.digest))).holder(&recognised.holder).nonce(&nonce);
        // Before it counts: what a share brings about is written down after it.
        self.journal(entry(Act::ShareAccepted));
        let entered = self.hand_in(purpose, &records, share, &recognised, options).await;
        if let Err(error) = &entered {
            self.journal(entry(Act::ShareRefused { reason: error.to_string() }));
        }
        entered
    }

    /// Keeps a share until its purpose has come to its end, for the next coordinator if this one goes, and hands it to the current one.
    async fn hand_in(
        &self,
        purpose: Purpose,
        records: &Records,
        share: Share,
        recognised: &Recognised,
        options: &UnsealOptions,
    ) -> Result<Entered, ShareError> {
        let number = share.number();
        let outcome = {
            // What the coordinator is handed in the background at the same moment would look like a share that was entered twice.
            let _turn = self.inner.submission_turn.lock().await;
            let (share, nonce) = (SplitShare::of(records, recognised, share), self.draw_nonce());
            let left_out = options.left_out.clone();
            let event = |coordinator| Event::ShareEntered { purpose, share, left_out, nonce, coordinator };
            self.drive(purpose, records, options.migrate, event).await
        };
        if let Ok(Outcome { progress, root: None, .. }) = &outcome
            && !progress.open
            && progress.repeated_shares.contains(&number.into())
            // Once there is a quorum, any share may ask for the result again: the operation may have failed, or its answer been lost.
            && (purpose == Purpose::Unseal || !self.is_quorum_anywhere(purpose, records, progress).await)
        {
            return Err(ShareError::Repeated { number, holder: recognised.holder.clone() });
        }
        match purpose {
            Purpose::Unseal => outcome.map(Outcome::entered),
            Purpose::Operation(..) => self.gather(purpose, records, outcome).await,
        }
    }

    /// Feeds an event that may need the coordinator, and carries out what comes of it.
    async fn drive(
        &self,
        purpose: Purpose,
        records: &Records,
        migrate: bool,
        event: impl FnOnce(Coordinator) -> Event,
    ) -> Result<Outcome, ShareError> {
        let peer = self.inner.members.coordinator();
        let coordinator = match &peer {
            Some(_) => Coordinator::Elsewhere,
            None if self.leads() => Coordinator::Here,
            None => Coordinator::Unknown,
        };
        let event = event(coordinator);
        let is_again = matches!(event, Event::HandOnDue { .. });
        self.feed(Event::SealsRead(Splits::of(&records.seals, records.seals_revision)));
        let mut effects = self.feed(event);
        loop {
            let mut outcome = self.carry_out(purpose, records, effects, migrate)?;
            if outcome.has_ended && purpose == Purpose::Unseal {
                return Err(ShareError::ResetMeanwhile);
            }
            let (Some(submission), Some(peer)) = (outcome.submission.take(), &peer) else { return Ok(outcome) };
            let submitted = submission.nonce;
            let request = submit_request(purpose, submission, migrate, is_again, records.epoch);
            let mut progress = self.submit(Arc::clone(peer), purpose, request).await?;
            if purpose == Purpose::Unseal && progress.reset {
                effects = self.feed(Event::ResetReported { nonce: self.draw_nonce(), coordinator });
                continue;
            }
            if let (Some(submitted), Some(nonce)) = (submitted, nonce_of(&progress.nonce)) {
                self.feed(Event::Accepted { submitted, nonce });
            }
            let root = RootKey::from_slice(&std::mem::take(&mut progress.root_key));
            return Ok(Outcome { progress, root, ..Outcome::default() });
        }
    }

    /// Carries out what this node can do by itself. What is for the coordinator is in the outcome.
    fn carry_out(&self, purpose: Purpose, records: &Records, effects: Vec<Effect>, migrate: bool) -> Result<Outcome, ShareError> {
        let mut outcome = Outcome::default();
        let (mut repeated_shares, mut open) = (Vec::new(), false);
        for effect in effects {
            match effect {
                Effect::ReportRepeated(numbers) => repeated_shares.extend(numbers.into_iter().map(u32::from)),
                Effect::ReportEnded => outcome.has_ended = true,
                Effect::ReportOutdated(number) => return Err(ShareError::OtherSplit { number, holder: String::new() }),
                Effect::ReportNoCoordinator => return Err(not_handed_on(purpose)),
                Effect::Submit(submission) => outcome.submission = Some(submission),
                Effect::Open(quorum) => {
                    outcome.root = self.open_with(purpose, records, &quorum, migrate)?;
                    open = purpose == Purpose::Unseal;
                }
            }
        }
        let progress = self.peer_progress(purpose);
        outcome.progress = peer::Progress { repeated_shares, open: open || progress.open, ..progress };
        Ok(outcome)
    }

    /// Waits while the shares for a key operation are a quorum that the coordinator has not got yet, or has given to a caller that was lost: after a
    /// change of leader they are on their way to it, and this may be the last request that can be told the result.
    async fn gather(&self, purpose: Purpose, records: &Records, mut outcome: Result<Outcome, ShareError>) -> Result<Entered, ShareError> {
        let deadline = tokio::time::Instant::now() + GATHER_MAX;
        loop {
            let is_quorum = match &outcome {
                Ok(Outcome { root: Some(_), .. } | Outcome { has_ended: true, .. }) => false,
                Ok(outcome) => self.is_quorum_anywhere(purpose, records, &outcome.progress).await,
                Err(ShareError::NoCoordinatorForAct) => true,
                Err(_) => false,
            };
            if !is_quorum || tokio::time::Instant::now() >= deadline {
                return outcome.map(Outcome::entered);
            }
            tokio::time::sleep(GATHER_PAUSE).await;
            if self.wants(purpose).await == Wanted::No {
                return Ok(Entered { progress: peer::Progress::default(), root: None, has_ended: true });
            }
            outcome = self.drive(purpose, records, false, |coordinator| Event::CallerWaits { purpose, coordinator }).await;
        }
    }

    /// Whether all members that can be reached keep a quorum of a purpose's shares between them.
    async fn is_quorum_anywhere(&self, purpose: Purpose, records: &Records, known: &peer::Progress) -> bool {
        let asks = self.inner.members.others().into_iter().map(|peer| self.inner.members.peers.progress(peer, purpose.message()));
        let answers = futures::future::join_all(asks).await;
        let mut numbers: BTreeSet<u32> = known.shares.iter().copied().collect();
        numbers.extend(self.peer_progress(purpose).shares);
        numbers.extend(answers.into_iter().flatten().flat_map(|progress| progress.shares));
        let split = if matches!(purpose, Purpose::Operation(peer::purpose::Act::Verify, _)) { Split::Next } else { Split::InForce };
        records.seals.quorum_of(split).is_some_and(|quorum| numbers.len() >= usize::from(quorum.threshold()))
    }

    /// Throws the progress away, at every node that can be reached. One share is the proof that a holder wants it; it is not kept.
    pub async fn reset_ceremony(&self, proof: &Share) -> Result<SealStatus, ShareError> {
        let records = self.records_for_share().await?;
        let recognised = recognise(&records, proof, Purpose::Unseal).inspect_err(|error| {
            self.journal(Entry::new(Act::ShareRefused { reason: format!("for a reset: {error}") }).share(proof.number(), None));
        })?;
        self.reset_unseal(proof).await?;
        let entry = Entry::new(Act::CeremonyReset).share(proof.number(), Some(&ShareDigest(recognised.digest)));
        self.journal(entry.holder(&recognised.holder));
        Ok(self.status().await?)
    }

    /// Throws away what was entered to unseal, here and at the coordinator, which is shown the share. The other nodes hear of it when they would hand
    /// theirs on.
    async fn reset_unseal(&self, proof: &Share) -> Result<(), ShareError> {
        let nonce = self.progress().await.nonce;
        self.feed(Event::Reset { nonce: nonce_of(&nonce) });
        let Some(coordinator) = self.inner.members.coordinator() else { return Ok(()) };
        // EXPOSE: the share goes to the coordinator, under mutual TLS that ends there, as those do that are entered.
        let share = Bytes::copy_from_slice(proof.expose());
        let request = peer::ResetRequest { purpose: Some(Purpose::Unseal.message()), nonce, order: Bytes::new(), share };
        match self.inner.members.peers.reset(coordinator, request).await {
            Ok(_) => Ok(()),
            Err(PeerCallError::Refused(why)) => Err(ShareError::Refused(why)),
            Err(error) => {
                tracing::warn!(%error, "the coordinator did not hear of the reset");
                Ok(())
            }
        }
    }

    /// At an open node: throws the shares for an act away, everywhere. A node that does not hear of it finds out when it would hand its own on.
    pub(crate) async fn reset_everywhere(&self, purpose: Purpose) {
        self.feed(Event::Ended { purpose });
        let resets = self.inner.members.others().into_iter().map(|peer| {
            let order = self.sign_order(&peer.id, OrderedAct::Reset(purpose.message()));
            let request = peer::ResetRequest { purpose: Some(purpose.message()), nonce: String::new(), order, share: Bytes::new() };
            self.inner.members.peers.reset(peer, request)
        });
        for error in futures::future::join_all(resets).await.into_iter().filter_map(Result::err) {
            tracing::warn!(%error, "a node did not hear of the reset");
        }
    }

    fn draw_nonce(&self) -> Uuid {
        Builder::from_random_bytes(generate_bytes(&*self.inner.rng)).into_uuid()
    }

    async fn submit(&self, to: Arc<Peer>, purpose: Purpose, request: peer::SubmitRequest) -> Result<peer::Progress, ShareError> {
        self.inner.members.peers.submit(to, request).await.map_err(|error| match error {
            PeerCallError::Refused(why) => ShareError::Refused(why),
            PeerCallError::Lost(_) => {
                tracing::warn!(%error, "hand a share to the coordinator");
                not_handed_on(purpose)
            }
        })
    }

    /// Opens what a quorum of shares was entered for: the cluster, or the root key for the caller that acts on it.
    fn open_with(
        &self,
        purpose: Purpose,
        records: &Records,
        quorum: &CompleteQuorum,
        migrate: bool,
    ) -> Result<Option<RootKey>, ShareError> {
        // Other seals may have been applied since these were read.
        let is_of = |known: &Split| records.seals.id_of(*known) == Some(&quorum.split);
        let split = [Split::InForce, Split::Next].into_iter().find(is_of).ok_or(ShareError::ResetMeanwhile)?;
        let opened = records.seals.open(split, &quorum.shares)?;
        if let Purpose::Operation(act, _) = purpose {
            return Ok(if act == peer::purpose::Act::Verify { opened.next_root } else { Some(opened.root) });
        }
        self.open_by(&opened.root, records, OpenedBy::Shares, quorum.entered_at, &quorum.left_out)?;
        let barrier = self.clone();
        self.inner.tasks.spawn(async move {
            if migrate && let Err(error) = barrier.migrate(&opened.root).await {
                tracing::error!(%error, "the seals stay as they were");
            }
            if split == Split::InForce
                && let Err(error) = barrier.renew_join_key(&opened).await
            {
                tracing::warn!(%error, "who has a static key of this cluster can bring nodes in by it, until the shares have opened it again");
            }
            // The new shares have come back: they take the place of the old ones.
            if let Some(next_root) = opened.next_root
                && let Err(error) = barrier.promote(&next_root).await
            {
                tracing::error!(%error, "the new shares opened the cluster, but are not in force yet: the old ones open it too");
            }
        });
        Ok(None)
    }

    /// Sees to it that the shares that were entered here are with whoever coordinates: at once when another node comes to lead, and else within
    /// [`LOOK_PAUSE`], should the coordinator not have been reached, or have restarted.
    pub(crate) async fn follow_the_coordinator(&self) {
        let mut known = None;
        loop {
            tokio::select! {
                biased;
                () = self.inner.stop.cancelled() => return,
                leader = self.inner.raft.leader_changed(known.as_ref()) => {
                    if leader == known {
                        // Raft has ended: there will be no other leader.
                        return;
                    }
                    known = leader;
                }
                () = tokio::time::sleep(LOOK_PAUSE) => {}
            }
            self.look_for_sealed_members().await;
            let purposes = self.ceremony().purposes();
            for purpose in purposes {
                let wanted = self.wants(purpose).await;
                if wanted == Wanted::No {
                    // This node may not have been told that the attempt has ended.
                    self.feed(Event::Ended { purpose });
                }
                let _turn = self.inner.submission_turn.lock().await;
                if wanted == Wanted::Yes
                    && let Err(error) = self.hand_on(purpose).await
                {
                    tracing::warn!(%error, "hand the entered shares on to the coordinator");
                }
            }
        }
    }

    async fn hand_on(&self, purpose: Purpose) -> Result<(), ShareError> {
        // Before the shares: a seal that is applied in between throws them away.
        let Some(records) = self.records_here()? else { return Ok(()) };
        let there = match self.inner.members.coordinator() {
            None => Vec::new(),
            Some(coordinator) => match self.inner.members.peers.progress(coordinator, purpose.message()).await {
                Ok(progress) => numbers_of(&progress),
                Err(_) => return Ok(()),
            },
        };
        let outcome = self.drive(purpose, &records, false, |coordinator| Event::HandOnDue { purpose, coordinator, there }).await;
        if matches!(outcome, Err(ShareError::Refused(_))) {
            self.feed(Event::Refused { purpose });
        }
        // Enough new shares of a rekey have come back, and nobody waits for that.
        if let Some(next_root) = outcome?.root
            && let Err(error) = self.promote(&next_root).await
        {
            tracing::warn!(%error, "enough new shares have come back, but are not in force yet");
        }
        Ok(())
    }

    /// What another node asks: takes the shares that were entered there, and opens what they are for once they are a quorum.
    pub fn peer_submit(&self, request: peer::SubmitRequest) -> Result<peer::Progress, ShareError> {
        let purpose = Purpose::of(request.purpose.as_ref()).ok_or(ShareError::UnknownPurpose)?;
        let records = self.records_here()?.ok_or(ShareError::NotInitialized)?;
        if request.seal_epoch < records.epoch {
            return Err(ShareError::SealedMeanwhile);
        }
        let recognised = |bytes: &Bytes| {
            let share = Share::from_bytes(bytes)?;
            let recognised = recognise(&records, &share, purpose)?;
            Ok(SplitShare::of(&records, &recognised, share))
        };
        let shares = request.shares.iter().take(SUBMITTED_SHARES_MAX).map(recognised).collect::<Result<Vec<_>, ShareError>>()?;
        let left_out = request.without.iter().take(SUBMITTED_SHARES_MAX).filter_map(|id| NodeId::parse(id).ok()).collect();
        let nonce = nonce_of(&request.nonce).unwrap_or_else(|| self.draw_nonce());
        let entered_at = milliseconds_ago(request.age_ms).ok_or(ShareError::SealedMeanwhile)?;
        self.feed(Event::SealsRead(Splits::of(&records.seals, records.seals_revision)));
        let effects = self.feed(Event::SharesReported(Report { purpose, shares, left_out, nonce, is_again: request.again, entered_at }));
        let outcome = self.carry_out(purpose, &records, effects, request.migrate)?;
        // EXPOSE: the root key goes to the member that acts on it, under mutual TLS that ends there.
        let root_key = outcome.root.map(|root| Bytes::copy_from_slice(root.expose())).unwrap_or_default();
        Ok(peer::Progress { root_key, reset: outcome.has_ended && purpose == Purpose::Unseal, ..outcome.progress })
    }

    /// What another node asks: throws the shares of a purpose away.
    ///
    /// # Errors
    /// It showed neither a share, to have those thrown away that were entered to unseal, nor that it is open.
    pub async fn peer_reset(&self, caller: &NodeId, request: &peer::ResetRequest) -> Result<peer::Progress, OrderRefused> {
        let Some(purpose) = Purpose::of(request.purpose.as_ref()) else { return Ok(peer::Progress::default()) };
        if purpose == Purpose::Unseal && !request.share.is_empty() {
            let records = self.records_here().ok().flatten().ok_or(OrderRefused)?;
            let share = Share::from_bytes(&request.share).map_err(|_| OrderRefused)?;
            let recognised = recognise(&records, &share, purpose).map_err(|_| OrderRefused)?;
            self.feed(Event::Reset { nonce: nonce_of(&request.nonce) });
            let entry = Entry::new(Act::CeremonyReset).share(share.number(), Some(&ShareDigest(recognised.digest)));
            self.journal(entry.holder(&recognised.holder).caller(caller));
            return Ok(self.peer_progress(purpose));
        }
        if !self.is_ordered(caller, OrderedAct::Reset(purpose.message()), &request.order).await {
            return Err(OrderRefused);
        }
        self.feed(match purpose {
            Purpose::Unseal => Event::Reset { nonce: nonce_of(&request.nonce) },
            Purpose::Operation(..) => Event::Ended { purpose },
        });
        Ok(self.peer_progress(purpose))
    }

    /// What another node asks: which shares are here.
    pub fn peer_watch(&self, request: &peer::ProgressRequest) -> peer::Progress {
        Purpose::of(request.purpose.as_ref()).map(|purpose| self.peer_progress(purpose)).unwrap_or_default()
    }

    pub(crate) fn peer_progress(&self, purpose: Purpose) -> peer::Progress {
        let (nonce, Progress { next_split, numbers }) = {
            let ceremony = self.ceremony();
            (ceremony.nonce(), ceremony.progress(purpose))
        };
        peer::Progress {
            open: purpose == Purpose::Unseal && numbers.is_empty() && !self.is_sealed(),
            shares: numbers.into_iter().map(u32::from).collect(),
            nonce: nonce.map(|nonce| nonce.to_string()).unwrap_or_default(),
            split: next_split.unwrap_or_default(),
            ..peer::Progress::default()
        }
    }
}

impl Unrecognised {
    /// What the holder of the share is told.
    pub(crate) fn of_share(self, share: &Share, seals: &Seals) -> ShareError {
        let number = share.number();
        match self {
            Unrecognised::OtherCluster => ShareError::OtherCluster { number },
            Unrecognised::OtherSplit => ShareError::OtherSplit { number, holder: seals.former_holder(share) },
        }
    }
}

/// Whether a share is one of those that are asked for.
pub(crate) fn recognise(records: &Records, share: &Share, purpose: Purpose) -> Result<Recognised, ShareError> {
    let number = share.number();
    let recognised = records.seals.recognise(share).map_err(|unrecognised| unrecognised.of_share(share, &records.seals))?;
    let wrong = |given, wanted| ShareError::WrongSplit { number, holder: recognised.holder.clone(), given, wanted };
    match (purpose, recognised.split) {
        (Purpose::Operation(peer::purpose::Act::Verify, _), Split::InForce) => Err(wrong("old", "new")),
        (Purpose::Operation(act, _), Split::Next) if act != peer::purpose::Act::Verify => Err(wrong("new", "old")),
        _ => Ok(recognised),
    }
}
