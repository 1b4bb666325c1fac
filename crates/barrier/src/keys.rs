//! Whether the barrier is open, and the keys while it is. The one place that holds them.
//!
//! Always: keys that were granted before this node's newest seal, by the log or by an operator, do not open it; the keyring is the newest that was
//! applied, or `behind` says that its key is still to be got. Around a re-encryption ([`crate::reencryption`]), where some states are under the keys of
//! before and others under their successors, each state is read by its own.

use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use crypto::KeyringKey;
use raft::watch;
use tokio::time::Instant;
use types::{ClusterId, Revision};

use crate::keyring::Keyring;

/// For how long the keys from before a re-encryption are kept, for who reads a state of before.
const BEFORE_MAX: Duration = Duration::from_secs(60);

struct Opened {
    keyring: Keyring,
    /// Since which entry the records are under this keyring, if that is known to be later than the node was opened.
    since: Option<Revision>,
    /// The one before it, since when that was, and when it was replaced.
    before: Option<(Option<Revision>, Keyring, Instant)>,
    /// Of a state whose keyring was written at just this revision: it is about to be applied, or turns out void. `None`: its key is not at hand.
    ahead: Option<(Revision, Option<Keyring>)>,
    keyring_key: KeyringKey,
    /// What a rekey that this node is about to propose makes of the above.
    next_keyring_key: Option<KeyringKey>,
    cluster: ClusterId,
    epoch: u64,
}

struct State {
    opened: Option<Opened>,
    /// The newest seal epoch that was applied since the start. Whoever read an older one read it before that seal.
    newest_epoch: u64,
    /// When an operator last sealed this node other than through the log. Such a seal starts no epoch.
    sealed_on_purpose_at: Option<Instant>,
    /// The newest keyring that was applied since the start, sealed. Whoever opens the node may have read an older one just before.
    newest_keyring: Option<Vec<u8>>,
    /// A restore has put another cluster's records here, and its keys must look at them first: keys that are there do not make the node open.
    unfinished: bool,
}

/// When keys were granted. They do not open a node that was sealed after that.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Grant {
    /// The seal epoch at that time.
    pub(crate) epoch: u64,
    /// When the last share was entered, or when a node began to unseal itself by its configuration or its peers.
    pub(crate) at: Instant,
}

impl Grant {
    pub(crate) fn now(epoch: u64) -> Grant {
        Grant { epoch, at: Instant::now() }
    }
}

/// What a seal epoch in the log has changed at this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EpochEffect {
    /// Nothing: it was applied before.
    Known,
    /// It is new. The node has no keys, or got them after it.
    New,
    /// The keys were wiped.
    Wiped,
}

/// What an open node holds, for a moment.
pub(crate) struct Held<'a> {
    pub(crate) keyring: &'a Keyring,
    pub(crate) keyring_key: &'a KeyringKey,
    pub(crate) epoch: u64,
}

impl Opened {
    /// Puts a newer keyring in the place of the one in use.
    fn take(&mut self, keyring: Keyring, written: Revision) {
        let keyring = keyring.follow(&self.keyring);
        let before = std::mem::replace(&mut self.keyring, keyring);
        if before.oldest() != self.keyring.oldest() {
            self.before = Some((self.since.replace(written), before, Instant::now()));
        }
    }
}

/// Holds the keys while the barrier is open. Everybody else borrows them for one call.
pub(crate) struct Keys {
    state: RwLock<State>,
    is_open: watch::Sender<bool>,
    /// This node has keys, but not the key of the keyring that was applied last.
    behind: watch::Sender<bool>,
    /// Keys are there, and a restore is to be finished by them.
    finishing: watch::Sender<bool>,
}

impl Keys {
    pub(crate) fn sealed() -> Keys {
        let state =
            RwLock::new(State { opened: None, newest_epoch: 0, sealed_on_purpose_at: None, newest_keyring: None, unfinished: false });
        let closed = || watch::Sender::new(false);
        Keys { state, is_open: closed(), behind: closed(), finishing: closed() }
    }

    fn write(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }

    fn read(&self) -> RwLockReadGuard<'_, State> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lends the keyring; `None` when sealed.
    pub(crate) fn with<T>(&self, act: impl FnOnce(&Keyring) -> T) -> Option<T> {
        self.read().opened.as_ref().map(|opened| act(&opened.keyring))
    }

    /// Lends the keyring that the records of a state are under; `None` when sealed, or when the keys of so old a state are gone: other ones would show
    /// everything as absent. `here` tells the newest entry of the state, `written` when the keyring's record was written there; both are asked
    /// where there was a re-encryption only.
    pub(crate) fn with_those_of<T, E>(
        &self,
        here: impl FnOnce() -> Result<Revision, E>,
        written: impl FnOnce() -> Result<Revision, E>,
        act: impl FnOnce(&Keyring) -> Result<T, E>,
    ) -> Option<Result<T, E>> {
        let state = self.read();
        let opened = state.opened.as_ref()?;
        if let Some((at, ahead)) = &opened.ahead {
            match written() {
                Ok(written) if written == *at => return ahead.as_ref().map(act),
                Ok(_) => {}
                Err(error) => return Some(Err(error)),
            }
        }
        let Some(since) = opened.since else { return Some(act(&opened.keyring)) };
        let here = match here() {
            Ok(here) => here,
            Err(error) => return Some(Err(error)),
        };
        if here >= since {
            return Some(act(&opened.keyring));
        }
        let (from, before, _) = opened.before.as_ref()?;
        if from.is_none_or(|from| here >= from) { Some(act(before)) } else { None }
    }

    /// Lends all keys; `None` when sealed.
    pub(crate) fn with_all<T>(&self, act: impl FnOnce(Held<'_>) -> T) -> Option<T> {
        let state = self.read();
        let opened = state.opened.as_ref()?;
        Some(act(Held { keyring: &opened.keyring, keyring_key: &opened.keyring_key, epoch: opened.epoch }))
    }

    /// Opens the barrier, or gives an open one a newer keyring. Returns false, and opens nothing, if the cluster or this node has been sealed since
    /// `grant`. A barrier that is up to date keeps its keys, and returns true.
    #[must_use]
    pub(crate) fn open(&self, keyring: Keyring, keyring_key: KeyringKey, cluster: ClusterId, grant: Grant) -> bool {
        let mut state = self.write();
        let is_void = state.opened.is_none() && state.sealed_on_purpose_at.is_some_and(|sealed| grant.at < sealed);
        !is_void && self.install(&mut state, keyring, keyring_key, cluster, grant.epoch)
    }

    /// As [`Keys::open`], but a sealed barrier stays sealed.
    #[must_use]
    pub(crate) fn replace(&self, keyring: Keyring, keyring_key: KeyringKey, cluster: ClusterId, epoch: u64) -> bool {
        let mut state = self.write();
        state.opened.is_some() && self.install(&mut state, keyring, keyring_key, cluster, epoch)
    }

    /// Gives a node that is behind the keyring of a rekey that no open member vouches for. Returns whether it was taken.
    ///
    /// The keyring comes from the table, which a leader without keys can replace by a snapshot. So it must be rotated from the one in use. The node keeps its
    /// seal epoch, so that a seal which is being applied at this moment still wipes the keys.
    #[must_use]
    pub(crate) fn advance(&self, keyring: Keyring, keyring_key: KeyringKey) -> bool {
        let mut state = self.write();
        let Some(opened) = state.opened.as_ref().filter(|opened| self.is_behind() && keyring.is_rotated_from(&opened.keyring)) else {
            return false;
        };
        let (cluster, epoch) = (opened.cluster, opened.epoch);
        self.install(&mut state, keyring, keyring_key, cluster, epoch)
    }

    fn install(&self, state: &mut State, keyring: Keyring, keyring_key: KeyringKey, cluster: ClusterId, epoch: u64) -> bool {
        if epoch < state.newest_epoch {
            return false;
        }
        // Several members may send the key. A late copy must not replace newer keys.
        if state.opened.as_ref().is_some_and(|opened| opened.epoch >= epoch) && !self.is_behind() {
            return true;
        }
        let newest = state.newest_keyring.as_deref().map(|sealed| Keyring::open(&keyring_key, cluster, sealed));
        let is_behind = matches!(newest, Some(Err(_)));
        let keyring = newest.and_then(Result::ok).unwrap_or(keyring);
        let keyring = match &state.opened {
            Some(opened) => keyring.follow(&opened.keyring),
            None => keyring,
        };
        state.opened =
            Some(Opened { keyring, since: None, before: None, ahead: None, keyring_key, next_keyring_key: None, cluster, epoch });
        self.behind.send_replace(is_behind);
        self.announce(state);
        true
    }

    /// Tells whether the node is open, or has to finish a restore first.
    fn announce(&self, state: &State) {
        self.finishing.send_replace(state.opened.is_some() && state.unfinished);
        self.is_open.send_replace(state.opened.is_some() && !state.unfinished);
    }

    /// Whether a restore is to be finished before a node is open.
    pub(crate) fn set_unfinished(&self, unfinished: bool) {
        let mut state = self.write();
        if state.unfinished != unfinished {
            state.unfinished = unfinished;
            self.announce(&state);
        }
    }

    /// Whether keys are there that a restore is to be finished by.
    pub(crate) fn watch_finishing(&self) -> watch::Receiver<bool> {
        self.finishing.subscribe()
    }

    /// Announces the key of a keyring that this node is about to propose, so that it is at hand when that is applied.
    pub(crate) fn expect_key(&self, next: KeyringKey) {
        if let Some(opened) = &mut self.write().opened {
            opened.next_keyring_key = Some(next);
        }
    }

    /// Takes a keyring that was applied, and `written` at this revision; when its key is not at hand, the one before stays in use and `behind` says so.
    pub(crate) fn renew(&self, sealed: &[u8], written: Revision) {
        let mut state = self.write();
        state.newest_keyring = Some(sealed.to_vec());
        let Some(opened) = &mut state.opened else { return };
        opened.ahead = None;
        if let Ok(keyring) = Keyring::open(&opened.keyring_key, opened.cluster, sealed) {
            opened.take(keyring, written);
            self.behind.send_replace(false);
            return;
        }
        if let Some(next) = opened.next_keyring_key.take()
            && let Ok(keyring) = Keyring::open(&next, opened.cluster, sealed)
        {
            opened.take(keyring, written);
            opened.keyring_key = next;
            self.behind.send_replace(false);
            return;
        }
        self.behind.send_replace(true);
    }

    /// Loads the keys of a table that may replace the current one, so that it can be read before [`Keys::renew`] is called.
    pub(crate) fn expect_table(&self, sealed: &[u8], written: Revision) {
        let mut state = self.write();
        let Some(opened) = &mut state.opened else { return };
        let keyring = Keyring::open(&opened.keyring_key, opened.cluster, sealed).ok();
        opened.ahead = Some((written, keyring));
    }

    /// Wipes the keys from before a re-encryption, when nobody reads a state of before any more.
    pub(crate) fn forget_before(&self) {
        let mut state = self.write();
        if let Some(opened) = &mut state.opened
            && opened.before.as_ref().is_some_and(|(_, _, since)| since.elapsed() > BEFORE_MAX)
        {
            opened.before = None;
        }
    }

    /// Wipes the keys if they were handed out before `epoch`, and refuses such keys from now on.
    pub(crate) fn seal_before(&self, epoch: u64) -> EpochEffect {
        let mut state = self.write();
        let is_new = epoch > state.newest_epoch;
        state.newest_epoch = state.newest_epoch.max(epoch);
        if state.opened.as_ref().is_some_and(|opened| opened.epoch < epoch) {
            self.wipe(&mut state);
            return EpochEffect::Wiped;
        }
        if is_new { EpochEffect::New } else { EpochEffect::Known }
    }

    /// Wipes the keys, whenever they were handed out. Returns whether there were any.
    pub(crate) fn seal(&self) -> bool {
        self.wipe(&mut self.write())
    }

    /// As [`Keys::seal`], and refuses from now on all keys that were granted before. A restart forgets that.
    pub(crate) fn seal_on_purpose(&self) -> bool {
        let mut state = self.write();
        state.sealed_on_purpose_at = Some(Instant::now());
        self.wipe(&mut state)
    }

    fn wipe(&self, state: &mut State) -> bool {
        let had_keys = state.opened.take().is_some();
        if had_keys {
            // Announce the seal before clearing `behind`, so that tasks woken by `behind` see a sealed node.
            self.announce(state);
            self.behind.send_replace(false);
        }
        had_keys
    }

    pub(crate) fn is_open(&self) -> bool {
        *self.is_open.borrow()
    }

    pub(crate) fn watch(&self) -> watch::Receiver<bool> {
        self.is_open.subscribe()
    }

    /// Whether the keyring that was applied last is under a key that is still to be got.
    pub(crate) fn is_behind(&self) -> bool {
        *self.behind.borrow()
    }

    /// Follows [`Keys::is_behind`]. Do not call [`Keys`] while the value is borrowed: that can deadlock.
    pub(crate) fn watch_behind(&self) -> watch::Receiver<bool> {
        self.behind.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use crypto::{Rng, SeededRng};
    use types::Timestamp;
    use uuid::Uuid;

    use super::*;

    const CLUSTER: ClusterId = ClusterId(Uuid::nil());

    fn rng() -> SeededRng {
        SeededRng::dangerous_from_seed(1)
    }

    fn key(byte: u8) -> KeyringKey {
        KeyringKey::from_slice(&[byte; 32]).unwrap()
    }

    fn opened(keys: &Keys, rng: &dyn Rng, epoch: u64) -> (bool, Vec<u8>) {
        let (keyring, sealed) = Keyring::generate(&key(1), CLUSTER, Timestamp(0), rng);
        (keys.open(keyring, key(1), CLUSTER, Grant::now(epoch)), sealed)
    }

    #[test]
    fn keys_from_before_a_seal_do_not_open_what_it_sealed() {
        let keys = Keys::sealed();
        // A ceremony read epoch 1; the seal of epoch 2 is applied before its keys arrive.
        assert_eq!(keys.seal_before(2), EpochEffect::New);
        assert!(!opened(&keys, &rng(), 1).0, "the seal would be undone");
        assert!(!keys.is_open() && keys.with(|_| ()).is_none());
        assert!(opened(&keys, &rng(), 2).0, "a ceremony after the seal opens");
        assert!(keys.is_open());
        assert_eq!(keys.seal_before(2), EpochEffect::Known);
        assert!(keys.is_open());
        assert_eq!(keys.seal_before(3), EpochEffect::Wiped);
        assert!(!keys.is_open());
    }

    /// What was read just before a rotation was applied, and opens the node just after.
    #[test]
    fn a_keyring_that_was_applied_before_the_node_opened_is_the_one_it_opens_with() {
        let (keys, rng) = (Keys::sealed(), rng());
        let (older, sealed) = Keyring::generate(&key(1), CLUSTER, Timestamp(0), &rng);
        let rotated = Keyring::rotated(&key(1), CLUSTER, &sealed, Timestamp(1), &rng).unwrap();
        keys.renew(&rotated, Revision(2));
        assert!(keys.open(older, key(1), CLUSTER, Grant::now(1)));
        assert_eq!(keys.with(|keyring| keyring.newest().version), Some(2));
        assert!(!*keys.watch_behind().borrow());

        // A rekey came as well: its key is still to be got.
        keys.seal();
        let (older, _) = Keyring::generate(&key(1), CLUSTER, Timestamp(0), &rng);
        let (_, of_next_key) = Keyring::generate(&key(2), CLUSTER, Timestamp(0), &rng);
        keys.renew(&of_next_key, Revision(2));
        assert!(keys.open(older, key(1), CLUSTER, Grant::now(1)));
        assert!(*keys.watch_behind().borrow());
    }

    #[test]
    fn keys_that_come_late_replace_no_newer_ones_and_undo_no_seal() {
        let (keys, rng) = (Keys::sealed(), rng());
        let (_, first) = opened(&keys, &rng, 1);
        let rekeyed = Keyring::resealed(&key(1), &key(2), CLUSTER, &first, &rng).unwrap();
        let replace = |byte: u8, sealed: &[u8]| keys.replace(Keyring::open(&key(byte), CLUSTER, sealed).unwrap(), key(byte), CLUSTER, 1);
        keys.renew(&rekeyed, Revision(2));
        assert!(replace(2, &rekeyed) && !keys.is_behind());
        assert!(replace(1, &first) && !keys.is_behind(), "the old key is back");
        keys.seal();
        assert!(!replace(2, &rekeyed) && !keys.is_open());
    }

    #[test]
    fn a_node_that_is_behind_advances_only_to_a_keyring_that_is_rotated_from_its_own() {
        let (keys, rng) = (Keys::sealed(), rng());
        let rotate = |sealed: &[u8]| Keyring::rotated(&key(1), CLUSTER, sealed, Timestamp(1), &rng).unwrap();
        // As when the table has this keyring under a key that the node lacks, and a seal returns that key.
        let advances = |sealed: &[u8]| {
            let rekeyed = Keyring::resealed(&key(1), &key(2), CLUSTER, sealed, &rng).unwrap();
            keys.renew(&rekeyed, Revision(3));
            keys.advance(Keyring::open(&key(2), CLUSTER, &rekeyed).unwrap(), key(2))
        };
        let (_, first) = opened(&keys, &rng, 1);
        let second = rotate(&first);
        keys.renew(&second, Revision(2));
        assert!(!advances(&first), "an older keyring");
        assert!(!advances(&rotate(&rotate(&first))), "a higher version, made by somebody who had only the older keyring");
        let third = rotate(&second);
        assert!(advances(&third) && !keys.is_behind());
        assert!(!advances(&third), "it has these keys already");
        assert_eq!(keys.seal_before(2), EpochEffect::Wiped);
        assert!(!advances(&rotate(&third)) && !keys.is_open());
    }

    #[test]
    fn keys_from_before_a_seal_on_purpose_do_not_open_the_node() {
        let (keys, rng) = (Keys::sealed(), rng());
        let earlier = Grant { epoch: 1, at: Instant::now() - Duration::from_millis(1) };
        let opens = |grant| keys.open(Keyring::generate(&key(1), CLUSTER, Timestamp(0), &rng).0, key(1), CLUSTER, grant);
        keys.seal();
        assert!(opens(earlier), "no operator has sealed it");
        assert!(keys.seal_on_purpose());
        assert!(!opens(earlier) && !keys.is_open());
        assert!(opens(Grant::now(1)) && keys.is_open());
    }

    #[test]
    fn a_seal_wipes_keys_of_any_epoch() {
        let keys = Keys::sealed();
        for epoch in [1, u64::MAX] {
            assert!(opened(&keys, &rng(), epoch).0);
            keys.seal();
            assert!(keys.with(|_| ()).is_none() && !keys.is_open(), "epoch {epoch}");
        }
    }

    #[test]
    fn a_node_with_keys_is_not_open_before_a_restore_is_finished() {
        let keys = Keys::sealed();
        let finishing = keys.watch_finishing();
        keys.set_unfinished(true);
        assert!(!*finishing.borrow(), "there are no keys to finish it by");
        assert!(opened(&keys, &rng(), 1).0);
        assert_eq!((keys.is_open(), *finishing.borrow(), keys.with(|_| ()).is_some()), (false, true, true));
        keys.set_unfinished(false);
        assert_eq!((keys.is_open(), *finishing.borrow()), (true, false));
        keys.set_unfinished(true);
        keys.seal();
        assert_eq!((keys.is_open(), *finishing.borrow()), (false, false));
    }

    #[test]
    fn a_newer_keyring_is_taken_where_its_key_is_at_hand() {
        let (keys, rng) = (Keys::sealed(), rng());
        let (_, sealed) = opened(&keys, &rng, 1);
        let version = || keys.with(|keyring| keyring.newest().version).unwrap();
        let behind = keys.watch_behind();
        let rotated = Keyring::rotated(&key(1), CLUSTER, &sealed, Timestamp(1), &rng).unwrap();
        keys.renew(&rotated, Revision(2));
        assert_eq!((version(), *behind.borrow()), (2, false));

        // A rekey that another node has proposed: the old keyring stays in use until the key has been got.
        let rekeyed = Keyring::resealed(&key(1), &key(2), CLUSTER, &rotated, &rng).unwrap();
        keys.renew(&rekeyed, Revision(2));
        assert_eq!((version(), *behind.borrow()), (2, true));
        assert!(keys.open(Keyring::open(&key(2), CLUSTER, &rekeyed).unwrap(), key(2), CLUSTER, Grant::now(1)));
        assert!(!*behind.borrow());

        // One that this node has proposed.
        keys.expect_key(key(3));
        keys.renew(&Keyring::resealed(&key(2), &key(3), CLUSTER, &rekeyed, &rng).unwrap(), Revision(2));
        assert!(!*behind.borrow());
        assert_eq!(keys.with_all(|held| *held.keyring_key.expose()), Some([3; 32]));
    }

    /// During a re-encryption a read must find every record, and be able to decrypt it.
    #[test]
    fn each_state_is_read_by_the_keys_that_its_records_are_under() {
        let (keys, rng) = (Keys::sealed(), rng());
        let (_, sealed) = opened(&keys, &rng, 1);
        let next = Keyring::succeed(&key(1), CLUSTER, &sealed, Timestamp(1), &rng).unwrap().seal(&key(1), CLUSTER, &rng);
        // A state after entry `here`, in which the keyring was written at `written`.
        let oldest = |here, written| {
            keys.with_those_of(|| Ok::<_, ()>(Revision(here)), || Ok(Revision(written)), |keyring| Ok(keyring.oldest())).map(Result::unwrap)
        };
        assert_eq!(oldest(8, 1), Some(1));
        keys.expect_table(&next, Revision(9));
        assert_eq!(
            [oldest(8, 1), oldest(9, 9), oldest(10, 10)],
            [Some(1), Some(2), Some(1)],
            "it may turn out void, and a rotation come after it"
        );
        keys.renew(&next, Revision(9));
        assert_eq!([oldest(8, 1), oldest(9, 9), oldest(12, 10)], [Some(1), Some(2), Some(2)]);
        assert_eq!(keys.with(Keyring::oldest), Some(2));

        // A second one: what the first has replaced is as closed as if the node were sealed, not empty.
        let third = Keyring::succeed(&key(1), CLUSTER, &next, Timestamp(2), &rng).unwrap().seal(&key(1), CLUSTER, &rng);
        keys.renew(&third, Revision(20));
        assert_eq!([oldest(8, 1), oldest(12, 9), oldest(20, 20)], [None, Some(2), Some(3)]);
        keys.expect_table(b"under a key that is not here", Revision(30));
        assert_eq!([oldest(12, 9), oldest(29, 20), oldest(30, 30)], [Some(2), Some(3), None]);
        keys.seal();
        assert_eq!([oldest(8, 1), oldest(20, 20)], [None, None]);
    }
}
