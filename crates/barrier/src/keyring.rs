//! Keyring: the barrier's keys.
//!
//! Always: value keys have consecutive versions, only the newest encrypts, every kept one decrypts. Names, tokens and audit values have keys
//! derived from the base key, so that they outlive a rotation of the value keys. A [`Successor`] takes the place of all of them, but for those that
//! tokens and credentials are looked up by.
//! Knows nothing of paths, requests or the log. Nonce rule: NIST SP 800-38D, section 8 (random 96-bit nonces).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::{BufMut, Bytes};
use crypto::kdf::label;
use crypto::siv::BoundCipher;
use crypto::{AeadKey, KeyringKey, MacKey, NameCipher, NameKey, OpenError, Rng, SecretBytes, SigningKey, ValueKey, Zeroizing, aead, kdf};
use prost::Message;
use proto::{peer, stored};
use raft::Verdict;
use storage::proof::{Draft, Proven};
use types::{ClusterId, Timestamp};
use zeroize::Zeroize;

use crate::folders::Folders;
use crate::key::{self, Folder};
use crate::name::Name;

/// The first byte of a sealed value: how it is encrypted.
pub const VALUE_FORMAT: u8 = 1;
/// The first byte of a sealed batch token.
pub const BATCH_TOKEN_FORMAT: u8 = 1;
/// The first byte of what authenticates a snapshot.
pub(crate) const SNAPSHOT_SEAL_FORMAT: u8 = 1;
const SNAPSHOT_SEAL_BYTES: usize = VALUE_HEADER_BYTES + 32;
/// Versions of the value key, at most: at one rotation a day they last for 179 years.
const KEY_VERSIONS_MAX: usize = 65_536;
/// Format (1) and key version (4) before nonce, ciphertext and tag, of values and batch tokens.
const VALUE_HEADER_BYTES: usize = 5;
/// For how long a key that was rotated out still shows that a node is open: the node may have been cut off.
const PEER_KEY_LIFE_MAX: Duration = Duration::from_secs(600);
/// So many of the newest keys can be recognised in the signature of an order. Each costs a key generation when the keyring is opened.
const ORDER_KEYS_MAX: usize = 8;
/// A key that was rotated out still authenticates snapshots for so long. Somebody with a stolen key could forge them until then.
pub(crate) const SNAPSHOT_KEY_LIFE_MAX: Duration = Duration::from_secs(400 * 24 * 3600);
/// How much longer a sealed batch token is than its plaintext.
pub const BATCH_TOKEN_OVERHEAD_BYTES: usize = VALUE_HEADER_BYTES + aead::OVERHEAD_BYTES;

/// The keys of an open barrier. Wiped on drop; cannot be printed, cloned or serialised.
pub struct Keyring {
    /// The version of the first value key. Keyrings that differ in it have nothing in common but what tokens and credentials are looked up by.
    oldest: u32,
    values: Vec<AeadKey>,
    /// One for each value key, of the same version.
    batch_tokens: Vec<AeadKey>,
    /// One for each value key, of the same version.
    snapshots: Vec<MacKey>,
    /// One for each value key, of the same version.
    proposals: Vec<MacKey>,
    /// Of the newest value key.
    proposal_signer: SigningKey,
    /// Version and public signing key of the newest [`ORDER_KEYS_MAX`] value keys.
    order_keys: Vec<(u32, [u8; 32])>,
    /// One for each value key, of the same version.
    peer_challenges: Vec<MacKey>,
    names: NameCipher,
    /// Wiped with the key that they were sealed under.
    folders: Folders,
    tokens: MacKey,
    credentials: MacKey,
    audit: MacKey,
    peers: MacKey,
    /// When each value key was drawn.
    created: Vec<Timestamp>,
    /// How often the newest keys were used here, and how often they may be: what this node has set aside for itself.
    spent: AtomicU64,
    allowance: AtomicU64,
}

/// What may be told of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyStatus {
    /// Counted from 1.
    pub version: u32,
    /// When it was drawn.
    pub created: Timestamp,
}

/// The version of the value key that a batch token was sealed under, as it says itself.
pub fn batch_token_version(sealed: &[u8]) -> Option<u32> {
    sealed.get(1..VALUE_HEADER_BYTES)?.try_into().ok().map(u32::from_be_bytes)
}

/// Why a stored keyring is none.
#[derive(Debug, thiserror::Error)]
pub enum KeyringError {
    /// The keyring key is not the one that it was sealed with, or it was changed.
    #[error("the keyring does not open")]
    Sealed(#[from] OpenError),
    /// It opened, and makes no sense.
    #[error("the keyring is malformed: {0}")]
    Malformed(&'static str),
    /// It has been rotated too often.
    #[error("the keyring holds {KEY_VERSIONS_MAX} keys, and takes no more")]
    Full,
}

/// Why a sealed value is refused.
#[derive(Debug, thiserror::Error)]
pub enum ValueError {
    /// Changed, moved from another name, or sealed under another key.
    #[error("the value does not open")]
    Sealed(#[from] OpenError),
    /// Written by a newer version of Conclave, or damaged.
    #[error("value format {0} is unknown")]
    Format(u8),
    /// Its key is not in this keyring.
    #[error("value key {0} is not in the keyring")]
    KeyVersion(u32),
}

impl Keyring {
    /// Draws a new keyring and seals it under the keyring key.
    pub fn generate(keyring_key: &KeyringKey, cluster: ClusterId, now: Timestamp, rng: &dyn Rng) -> (Keyring, Vec<u8>) {
        // EXPOSE: both keys go into the record that the keyring key encrypts.
        let record = StoredKeyring(stored::Keyring {
            unknown_fields: None,
            value_keys: vec![stored::KeyVersion {
                unknown_fields: None,
                version: 1,
                key: ValueKey::generate(rng).expose().to_vec(),
                created_ms: now.0,
            }],
            base_key: crypto::rng::generate_bytes::<32>(rng).to_vec(),
            lookup_key: Vec::new(),
        });
        let sealed = record.seal(keyring_key, cluster, rng);
        let keyring = Keyring::from_record(&record).expect("a keyring just made is well formed");
        (keyring, sealed)
    }

    /// Opens a stored keyring.
    pub fn open(keyring_key: &KeyringKey, cluster: ClusterId, sealed: &[u8]) -> Result<Keyring, KeyringError> {
        Keyring::from_record(&StoredKeyring::open(keyring_key, cluster, sealed)?)
    }

    /// The stored keyring with one more value key, which is the newest.
    pub(crate) fn rotated(
        keyring_key: &KeyringKey,
        cluster: ClusterId,
        sealed: &[u8],
        now: Timestamp,
        rng: &dyn Rng,
    ) -> Result<Vec<u8>, KeyringError> {
        let mut record = StoredKeyring::open(keyring_key, cluster, sealed)?;
        if record.0.value_keys.len() >= KEY_VERSIONS_MAX {
            return Err(KeyringError::Full);
        }
        let version = record.next_version()?;
        // A Vec that grew would leave its keys behind.
        let mut keys = Vec::with_capacity(record.0.value_keys.len() + 1);
        keys.append(&mut record.0.value_keys);
        // EXPOSE: the key goes into the record that the keyring key encrypts.
        keys.push(stored::KeyVersion { unknown_fields: None, version, key: ValueKey::generate(rng).expose().to_vec(), created_ms: now.0 });
        record.0.value_keys = keys;
        Ok(record.seal(keyring_key, cluster, rng))
    }

    /// New keys in place of all those of a stored keyring. They are in nobody's hands yet.
    pub(crate) fn succeed(
        keyring_key: &KeyringKey,
        cluster: ClusterId,
        sealed: &[u8],
        now: Timestamp,
        rng: &dyn Rng,
    ) -> Result<Successor, KeyringError> {
        let before = StoredKeyring::open(keyring_key, cluster, sealed)?;
        let lookup_key = if before.0.lookup_key.is_empty() { &before.0.base_key } else { &before.0.lookup_key };
        // EXPOSE: the keys go into the record that the keyring key encrypts.
        let record = StoredKeyring(stored::Keyring {
            unknown_fields: None,
            value_keys: vec![stored::KeyVersion {
                unknown_fields: None,
                version: before.next_version()?,
                key: ValueKey::generate(rng).expose().to_vec(),
                created_ms: now.0,
            }],
            base_key: crypto::rng::generate_bytes::<32>(rng).to_vec(),
            lookup_key: lookup_key.clone(),
        });
        Ok(Successor { keyring: Keyring::from_record(&record)?, record })
    }

    /// The stored keyring under another keyring key.
    pub(crate) fn resealed(
        from: &KeyringKey,
        to: &KeyringKey,
        cluster: ClusterId,
        sealed: &[u8],
        rng: &dyn Rng,
    ) -> Result<Vec<u8>, KeyringError> {
        Ok(StoredKeyring::open(from, cluster, sealed)?.seal(to, cluster, rng))
    }

    fn from_record(record: &StoredKeyring) -> Result<Keyring, KeyringError> {
        let key32 = |bytes: &[u8]| bytes.try_into().map(Zeroizing::new).map_err(|_| KeyringError::Malformed("a key is not 32 bytes long"));
        let mut values = Vec::with_capacity(record.0.value_keys.len());
        let mut batch_tokens = Vec::with_capacity(record.0.value_keys.len());
        let mut snapshots = Vec::with_capacity(record.0.value_keys.len());
        let mut proposals = Vec::with_capacity(record.0.value_keys.len());
        let (mut proposal_signer, mut order_keys) = (None, Vec::new());
        let mut peer_challenges = Vec::with_capacity(record.0.value_keys.len());
        let oldest = record.0.value_keys.first().map_or(0, |key| key.version);
        for (position, value_key) in record.0.value_keys.iter().enumerate() {
            if oldest == 0 || u32::try_from(position).ok().and_then(|position| oldest.checked_add(position)) != Some(value_key.version) {
                return Err(KeyringError::Malformed("value keys are not consecutive"));
            }
            let (version, value_key) = (value_key.version, ValueKey::from_bytes(key32(&value_key.key)?));
            values.push(value_key.derive_aead_key(label::VALUE, b""));
            batch_tokens.push(value_key.derive_aead_key(label::BATCH_TOKEN, b""));
            snapshots.push(value_key.derive_mac_key(label::SNAPSHOT, b""));
            proposals.push(value_key.derive_mac_key(label::PROPOSAL, b""));
            if position + ORDER_KEYS_MAX >= record.0.value_keys.len() {
                let signer = proposal_signer.insert(value_key.derive_proposal_key());
                order_keys.push((version, signer.public()));
            }
            peer_challenges.push(value_key.derive_mac_key(label::PEER_CHALLENGE, b""));
        }
        let proposal_signer = proposal_signer.ok_or(KeyringError::Malformed("no value key"))?;
        let base: Zeroizing<[u8; 32]> = key32(&record.0.base_key)?;
        let lookup = if record.0.lookup_key.is_empty() { base.clone() } else { key32(&record.0.lookup_key)? };
        Ok(Keyring {
            oldest,
            values,
            batch_tokens,
            snapshots,
            proposals,
            proposal_signer,
            order_keys,
            peer_challenges,
            names: NameCipher::new(&NameKey::from_bytes(kdf::derive_key_64(&base, label::NAME, b""))),
            folders: Folders::default(),
            tokens: MacKey::new(&kdf::derive_key(&lookup, label::TOKEN, b"")),
            credentials: MacKey::new(&kdf::derive_key(&lookup, label::CREDENTIAL, b"")),
            audit: MacKey::new(&kdf::derive_key(&base, label::AUDIT, b"")),
            peers: MacKey::new(&kdf::derive_key(&base, label::PEER_PROOF, b"")),
            created: record.0.value_keys.iter().map(|key| Timestamp(key.created_ms)).collect(),
            spent: AtomicU64::new(0),
            allowance: AtomicU64::new(0),
        })
    }

    /// The value key that encrypts what is written now.
    pub fn newest(&self) -> KeyStatus {
        let rotations = u32::try_from(self.values.len() - 1).expect("bounded when it was read");
        KeyStatus { version: self.oldest + rotations, created: self.created.last().copied().unwrap_or_default() }
    }

    /// When the key of this version was drawn; `None`: it is not here.
    pub fn created(&self, version: u32) -> Option<Timestamp> {
        self.created.get(self.position(version)?).copied()
    }

    /// When the key of this version was followed by another; `None`: it is the newest, or not here.
    pub fn superseded(&self, version: u32) -> Option<Timestamp> {
        self.created.get(self.position(version)?.checked_add(1)?).copied()
    }

    /// The version of the oldest value key. Those before it were replaced together with everything that they had encrypted.
    pub fn oldest(&self) -> u32 {
        self.oldest
    }

    /// Where the key of a version stands; `None`: it is older than all.
    fn position(&self, version: u32) -> Option<usize> {
        version.checked_sub(self.oldest).and_then(|position| usize::try_from(position).ok())
    }

    /// Claims `count` encryptions under the newest key of what was set aside for this node; false, and none, when that is used up.
    pub(crate) fn claim(&self, count: u64) -> bool {
        let allowance = self.allowance.load(Ordering::Acquire);
        let claimed = |spent: u64| spent.checked_add(count).filter(|spent| *spent <= allowance);
        self.spent.fetch_update(Ordering::AcqRel, Ordering::Acquire, claimed).is_ok()
    }

    /// Lets this node encrypt so often more under key `version`, if that is still the newest.
    pub(crate) fn allow(&self, version: u32, count: u64) {
        if self.newest().version == version {
            self.allowance.fetch_add(count, Ordering::AcqRel);
        }
    }

    /// Goes on with the count of `before`, if its newest key is this one's.
    pub(crate) fn follow(self, before: &Keyring) -> Keyring {
        if self.newest() == before.newest() {
            self.spent.store(before.spent.load(Ordering::Acquire), Ordering::Release);
            self.allowance.store(before.allowance.load(Ordering::Acquire), Ordering::Release);
        }
        self
    }

    /// Whether this keyring was made from `before` by rotations: it holds the newest key of `before`, and a newer one.
    pub(crate) fn is_rotated_from(&self, before: &Keyring) -> bool {
        const PROBE: &[u8] = b"conclave same key";
        let version = before.newest().version;
        // Keys cannot be compared, but their tags can. Neither tag leaves this function.
        let tag = |keyring: &Keyring| Some(keyring.snapshots.get(keyring.position(version)?)?.tag(PROBE));
        self.newest().version > version && tag(self).zip(tag(before)).is_some_and(|(own, other)| crypto::constant_time_eq(&own, &other))
    }

    /// Authenticates the sums of a snapshot: format ‖ key version ‖ HMAC-SHA256, under a key of its own for each version of the value key.
    /// Who can check it has that value key, and with it all older ones: it opens whatever the snapshot holds.
    pub fn seal_snapshot(&self, sums: &[u8]) -> Vec<u8> {
        let version = self.newest().version;
        let mut sealed = Vec::with_capacity(SNAPSHOT_SEAL_BYTES);
        sealed.put_u8(SNAPSHOT_SEAL_FORMAT);
        sealed.put_u32(version);
        sealed.put_slice(&self.snapshots.last().expect("a keyring has a key").tag(sums));
        sealed
    }

    /// Checks what [`Keyring::seal_snapshot`] made: the key version if this keyring made it, or one of which this is a continuation. A key that was
    /// followed by another long ago proves nothing any more (400 days).
    pub fn check_snapshot(&self, sums: &[u8], sealed: &[u8], now: Timestamp) -> Option<u32> {
        let (head, tag) = sealed.split_at_checked(VALUE_HEADER_BYTES)?;
        let version = u32::from_be_bytes(*head.last_chunk().expect("a header has 5 bytes"));
        let key = self.snapshots.get(self.position(version)?)?;
        let is_over = |end: Timestamp| Duration::from_millis(now.0.saturating_sub(end.0)) > SNAPSHOT_KEY_LIFE_MAX;
        if self.superseded(version).is_some_and(is_over) {
            return None;
        }
        (head[0] == SNAPSHOT_SEAL_FORMAT && sealed.len() == SNAPSHOT_SEAL_BYTES && key.verify(sums, tag)).then_some(version)
    }

    /// Shows that a member with the keys proposes `draft`: HMAC-SHA256 and, if `signed`, an Ed25519 signature, by keys of the newest value key.
    pub(crate) fn prove(&self, draft: Draft<'_>, signed: bool) -> Bytes {
        let key = self.proposals.last().expect("a keyring has a key");
        let sign = signed.then_some(|claim: &[u8]| self.proposal_signer.sign(claim));
        draft.prove(self.newest().version, |claim| key.tag(claim), sign)
    }

    /// Checks the tag of what [`Keyring::prove`] made.
    pub(crate) fn check_proof(&self, proven: &Proven) -> Verdict {
        match self.position(proven.key_version).map(|position| self.proposals.get(position)) {
            Some(None) => Verdict::NewerKey,
            Some(Some(key)) if key.verify(&proven.claim, &proven.tag) => Verdict::Genuine,
            Some(Some(_)) | None => Verdict::Forged,
        }
    }

    /// By which members without keys check signatures of [`Keyring::prove`].
    pub(crate) fn proof_public_key(&self) -> [u8; 32] {
        self.proposal_signer.public()
    }

    /// The storage key of `name`.
    pub(crate) fn seal_name(&self, name: &Name) -> Bytes {
        match name.split_last() {
            Some((folder, last)) if Folders::keeps(folder) => self.folder(folder).seal(&self.names, last),
            _ => key::seal_name(&self.names, name),
        }
    }

    /// A folder of a short name. One that is not kept is sealed, and then kept: the folder that it lies in often is.
    fn folder(&self, name: &str) -> Arc<Folder> {
        if let Some(folder) = self.folders.find(name) {
            return folder;
        }
        let key = match name.rsplit_once('/') {
            Some((outer, last)) => self.folder(outer).seal(&self.names, last),
            None => key::seal_name(&self.names, &Name::new(name)),
        };
        let folder = Arc::new(Folder::new(&self.names, key));
        self.folders.keep(name, &folder);
        folder
    }

    /// Opens the segment of `key` that follows its first `prefix` bytes.
    pub(crate) fn open_child(&self, key: &[u8], prefix: usize) -> Result<key::ChildSegment, OpenError> {
        key::open_child(&self.names, key, prefix)
    }

    /// Opens names in the folder of this key.
    pub(crate) fn names_in<'a>(&'a self, folder: &[u8]) -> BoundCipher<'a> {
        self.names.bound_to(folder)
    }

    /// Seals the value of the record at `key`: format ‖ key version ‖ nonce ‖ ciphertext ‖ tag. The associated data is format,
    /// version and the whole key, so that a record which was moved or swapped does not open.
    pub(crate) fn seal_value(&self, key: &[u8], plaintext: &[u8], rng: &dyn Rng) -> Vec<u8> {
        self.seal_versioned(&self.values, VALUE_FORMAT, key, plaintext, rng)
    }

    /// Opens what [`Keyring::seal_value`] made for the same key.
    pub(crate) fn open_value(&self, key: &[u8], sealed: &[u8]) -> Result<SecretBytes, ValueError> {
        self.open_versioned(&self.values, VALUE_FORMAT, key, sealed)
    }

    /// Seals what a batch token holds: format ‖ key version ‖ nonce ‖ ciphertext ‖ tag, under a key of its own for each version of the
    /// value key. It opens as long as that version is kept. Who calls has had it counted, by [`Barrier::count_encryption`](crate::Barrier).
    pub fn seal_batch_token(&self, plaintext: &[u8], rng: &dyn Rng) -> Vec<u8> {
        self.seal_versioned(&self.batch_tokens, BATCH_TOKEN_FORMAT, b"", plaintext, rng)
    }

    /// Opens what [`Keyring::seal_batch_token`] made.
    pub fn open_batch_token(&self, sealed: &[u8]) -> Result<SecretBytes, ValueError> {
        self.open_versioned(&self.batch_tokens, BATCH_TOKEN_FORMAT, b"", sealed)
    }

    /// As [`Keyring::seal_batch_token`], for what a client brings back soon. `purpose` keeps the kinds apart: it must not be empty, which is what batch
    /// tokens have.
    pub fn seal_ticket(&self, purpose: &str, plaintext: &[u8], rng: &dyn Rng) -> Vec<u8> {
        assert!(!purpose.is_empty(), "a ticket has a purpose");
        self.seal_versioned(&self.batch_tokens, BATCH_TOKEN_FORMAT, purpose.as_bytes(), plaintext, rng)
    }

    /// Opens what [`Keyring::seal_ticket`] made for the same purpose.
    pub fn open_ticket(&self, purpose: &str, sealed: &[u8]) -> Result<SecretBytes, ValueError> {
        self.open_versioned(&self.batch_tokens, BATCH_TOKEN_FORMAT, purpose.as_bytes(), sealed)
    }

    /// How a token is stored and looked up: HMAC-SHA256, so that the table holds no token.
    pub fn token_tag(&self, token: &[u8]) -> [u8; 32] {
        self.tokens.tag(token)
    }

    /// How a credential of an auth method is stored and looked up: HMAC-SHA256 over what it is, whose it is, and its text, each behind its
    /// length (u32, big-endian), so that equal texts elsewhere look different.
    pub fn credential_tag(&self, kind: &str, owner: &str, text: &[u8]) -> [u8; 32] {
        let mut message = Zeroizing::new(Vec::with_capacity(12 + kind.len() + owner.len() + text.len()));
        for part in [kind.as_bytes(), owner.as_bytes(), text] {
            message.put_u32(u32::try_from(part.len()).expect("a request is smaller than 4 GiB"));
            message.put_slice(part);
        }
        self.credentials.tag(&message)
    }

    /// How an open node shows another one that it has the keyring: HMAC-SHA256 over both ids, each behind its length (u32, big-endian).
    pub(crate) fn peer_proof(&self, asker: &str, asked: &str) -> [u8; 32] {
        let mut message = Vec::with_capacity(8 + asker.len() + asked.len());
        for id in [asker, asked] {
            message.put_u32(u32::try_from(id.len()).expect("node ids are short"));
            message.put_slice(id.as_bytes());
        }
        self.peers.tag(&message)
    }

    /// As [`Keyring::peer_proof`], over a challenge of the node that is asked, by the newest value key.
    pub(crate) fn answer_challenge(&self, asker: &str, asked: &str, challenge: &[u8]) -> [u8; 32] {
        let newest = self.peer_challenges.last().expect("a keyring has a key");
        newest.tag(&challenge_message(asker, asked, challenge))
    }

    /// Whether a node answers a challenge with the newest key, or with one that was rotated out no more than [`PEER_KEY_LIFE_MAX`] ago.
    pub(crate) fn check_challenge(
        &self,
        asker: &str,
        asked: &str,
        challenge: &[u8],
        (version, answer): (u32, &[u8]),
        now: Timestamp,
    ) -> bool {
        let key = self.position(version).and_then(|position| self.peer_challenges.get(position)).filter(|_| self.is_recent(version, now));
        key.is_some_and(|key| key.verify(&challenge_message(asker, asked, challenge), answer))
    }

    /// Whether an order is signed with the newest key, or with one of the last few that were rotated out no more than [`PEER_KEY_LIFE_MAX`] ago.
    pub(crate) fn check_order(&self, order: &peer::Order, signature: &[u8], now: Timestamp) -> bool {
        let message = order_message(order);
        self.order_keys.iter().any(|(version, key)| self.is_recent(*version, now) && crypto::signature::verify(key, &message, signature))
    }

    fn is_recent(&self, version: u32, now: Timestamp) -> bool {
        self.superseded(version).is_none_or(|then| Duration::from_millis(now.0.saturating_sub(then.0)) <= PEER_KEY_LIFE_MAX)
    }

    /// Shows nodes without keys that this one has them, and wants what `order` says.
    pub(crate) fn sign_order(&self, order: &peer::Order) -> Bytes {
        Bytes::copy_from_slice(&self.proposal_signer.sign(&order_message(order)))
    }

    /// How a secret string shows in an audit record: HMAC-SHA256 by a key of the device.
    pub fn audit_key(&self, device: &str) -> MacKey {
        MacKey::new(&self.audit.tag(device.as_bytes()))
    }

    /// Seals under the newest of `keys`, which have the versions of the value keys, bound to the format, the key's version and the place.
    fn seal_versioned(&self, keys: &[AeadKey], format: u8, place: &[u8], plaintext: &[u8], rng: &dyn Rng) -> Vec<u8> {
        let version = self.newest().version;
        let newest = keys.last().expect("a keyring has a value key");
        let mut sealed = Vec::with_capacity(VALUE_HEADER_BYTES + plaintext.len() + aead::OVERHEAD_BYTES);
        sealed.put_u8(format);
        sealed.put_u32(version);
        sealed.extend_from_slice(&aead::seal(newest, rng, &associated_data(format, version, place), plaintext));
        sealed
    }

    /// Opens what [`Keyring::seal_versioned`] made with these keys, this format and this place.
    fn open_versioned(&self, keys: &[AeadKey], format: u8, place: &[u8], sealed: &[u8]) -> Result<SecretBytes, ValueError> {
        let (header, body) = sealed.split_at_checked(VALUE_HEADER_BYTES).ok_or(OpenError::NotAuthentic)?;
        if header[0] != format {
            return Err(ValueError::Format(header[0]));
        }
        let version = u32::from_be_bytes([header[1], header[2], header[3], header[4]]);
        let key = self.position(version).and_then(|position| keys.get(position)).ok_or(ValueError::KeyVersion(version))?;
        Ok(aead::open(key, &associated_data(format, version, place), body)?)
    }
}

/// Keys that are to take the place of all that a keyring has. Wiped on drop.
pub(crate) struct Successor {
    record: StoredKeyring,
    keyring: Keyring,
}

impl Successor {
    pub(crate) fn keyring(&self) -> &Keyring {
        &self.keyring
    }

    /// As it is stored.
    pub(crate) fn seal(&self, keyring_key: &KeyringKey, cluster: ClusterId, rng: &dyn Rng) -> Vec<u8> {
        self.record.seal(keyring_key, cluster, rng)
    }
}

fn challenge_message(asker: &str, asked: &str, challenge: &[u8]) -> Vec<u8> {
    let mut message = Vec::with_capacity(12 + asker.len() + asked.len() + challenge.len());
    for part in [asker.as_bytes(), asked.as_bytes(), challenge] {
        message.put_u32(u32::try_from(part.len()).expect("node ids and challenges are short"));
        message.put_slice(part);
    }
    message
}

/// What the signature of an order is over. No proposal begins so: the first four bytes of one are a key's version.
pub(crate) fn order_message(order: &peer::Order) -> Vec<u8> {
    [&u32::MAX.to_le_bytes()[..], b"conclave order v1", &order.encode_to_vec()].concat()
}

fn associated_data(format: u8, version: u32, key: &[u8]) -> Vec<u8> {
    let mut data = Vec::with_capacity(VALUE_HEADER_BYTES + key.len());
    data.put_u8(format);
    data.put_u32(version);
    data.put_slice(key);
    data
}

/// A decoded keyring record, wiped on drop.
struct StoredKeyring(stored::Keyring);

impl StoredKeyring {
    fn open(keyring_key: &KeyringKey, cluster: ClusterId, sealed: &[u8]) -> Result<StoredKeyring, KeyringError> {
        let plaintext = aead::open(&keyring_key.derive_aead_key(label::KEYRING, b""), cluster.0.as_bytes(), sealed)?;
        // EXPOSE: decoded into a record that wipes itself.
        stored::Keyring::decode(plaintext.expose()).map(StoredKeyring).map_err(|_| KeyringError::Malformed("not a keyring"))
    }

    /// The version of a value key that is drawn now.
    fn next_version(&self) -> Result<u32, KeyringError> {
        self.0.value_keys.last().and_then(|newest| newest.version.checked_add(1)).ok_or(KeyringError::Malformed("no value key"))
    }

    fn seal(&self, keyring_key: &KeyringKey, cluster: ClusterId, rng: &dyn Rng) -> Vec<u8> {
        let plaintext = Zeroizing::new(self.0.encode_to_vec());
        aead::seal(&keyring_key.derive_aead_key(label::KEYRING, b""), rng, cluster.0.as_bytes(), &plaintext)
    }
}

impl Drop for StoredKeyring {
    fn drop(&mut self) {
        self.0.base_key.zeroize();
        self.0.lookup_key.zeroize();
        for value_key in &mut self.0.value_keys {
            value_key.key.zeroize();
        }
    }
}

#[cfg(test)]
mod tests {
    use crypto::SeededRng;
    use uuid::Uuid;

    use super::*;

    #[test]
    fn a_name_has_the_same_key_whether_or_not_its_folder_is_kept() {
        let (keyring, ..) = keyring(1);
        for name in ["", "a", "a/b", "a/b/c/d", "a/b/c", &format!("{}/a", "x".repeat(300))] {
            let name = Name::new(name);
            for _ in 0..2 {
                assert_eq!(keyring.seal_name(&name), key::seal_name(&keyring.names, &name));
            }
        }
    }

    fn keyring(seed: u64) -> (Keyring, KeyringKey, Vec<u8>) {
        let rng = SeededRng::dangerous_from_seed(seed);
        let key = KeyringKey::generate(&rng);
        let (keyring, sealed) = Keyring::generate(&key, ClusterId(Uuid::nil()), Timestamp(0), &rng);
        (keyring, key, sealed)
    }

    #[test]
    fn a_key_answers_challenges_and_signs_orders_for_ten_minutes_after_it_was_rotated_out() {
        let (first, key, sealed) = keyring(1);
        let (cluster, rng) = (ClusterId(Uuid::nil()), SeededRng::dangerous_from_seed(2));
        let second = Keyring::rotated(&key, cluster, &sealed, Timestamp(1_000), &rng).unwrap();
        let third = Keyring::rotated(&key, cluster, &second, Timestamp(500_000), &rng).unwrap();
        let [second, third] = [second, third].map(|sealed| Keyring::open(&key, cluster, &sealed).unwrap());
        let is_accepted = |asker: &Keyring, version: u32, now_ms: u64| {
            let answer = asker.answer_challenge("n1", "n2", b"challenge");
            third.check_challenge("n1", "n2", b"challenge", (version, &answer), Timestamp(now_ms))
        };
        assert!(is_accepted(&first, 1, 601_000) && !is_accepted(&first, 1, 601_001));
        assert!(is_accepted(&second, 2, 1_100_000) && !is_accepted(&second, 2, 1_100_001));
        assert!(is_accepted(&third, 3, u64::MAX));
        for claimed in [0, 2, 3, 4, u32::MAX] {
            assert!(!is_accepted(&first, claimed, 500_000), "the first key passes for version {claimed}");
        }
        let order = peer::Order { from: "n1".into(), to: "n2".into(), act: Some(peer::order::Act::Seal(1)) };
        let is_obeyed = |sender: &Keyring, now_ms: u64| third.check_order(&order, &sender.sign_order(&order), Timestamp(now_ms));
        assert!(is_obeyed(&first, 601_000) && !is_obeyed(&first, 601_001) && is_obeyed(&third, u64::MAX));
        assert!(!is_obeyed(&keyring(3).0, 0), "another cluster's key");
    }

    /// As many as `CONCLAVE_NONCES` says: the long run is of 10 000 000 (reference T28).
    #[test]
    fn no_nonce_comes_twice() {
        let count = std::env::var("CONCLAVE_NONCES").map_or(100_000, |count| count.parse().expect("CONCLAVE_NONCES is a number"));
        let (keyring, _, _) = keyring(1);
        let (place, rng) = (keyring.seal_name(&Name::new("a")), crypto::OsRng::new());
        let nonce = |_| {
            let sealed = keyring.seal_value(&place, b"", &rng);
            *sealed[VALUE_HEADER_BYTES..].first_chunk::<12>().expect("a value begins with its nonce")
        };
        let mut nonces: Vec<[u8; 12]> = (0..count).map(nonce).collect();
        nonces.sort_unstable();
        assert!(nonces.windows(2).all(|pair| pair[0] != pair[1]), "a nonce came twice among {count}");
    }

    #[test]
    fn after_a_rotation_old_values_open_and_new_ones_are_under_the_new_key() {
        let rng = SeededRng::dangerous_from_seed(3);
        let (first, key, sealed) = keyring(1);
        let place = first.seal_name(&Name::new("a"));
        let old = first.seal_value(&place, b"old", &rng);
        let rotated = Keyring::rotated(&key, ClusterId(Uuid::nil()), &sealed, Timestamp(7), &rng).unwrap();
        let second = Keyring::open(&key, ClusterId(Uuid::nil()), &rotated).unwrap();
        assert_eq!(second.newest(), KeyStatus { version: 2, created: Timestamp(7) });
        assert_eq!(second.open_value(&place, &old).unwrap().expose(), b"old");
        let new = second.seal_value(&place, b"new", &rng);
        assert_eq!(second.open_value(&place, &new).unwrap().expose(), b"new");
        assert!(matches!(first.open_value(&place, &new), Err(ValueError::KeyVersion(2))), "the old keyring has no such key");
        assert_eq!((second.seal_name(&Name::new("a")), second.token_tag(b"t")), (place, first.token_tag(b"t")), "names and tokens stay");

        let other = KeyringKey::generate(&rng);
        let resealed = Keyring::resealed(&key, &other, ClusterId(Uuid::nil()), &rotated, &rng).unwrap();
        assert!(Keyring::open(&key, ClusterId(Uuid::nil()), &resealed).is_err());
        assert_eq!(Keyring::open(&other, ClusterId(Uuid::nil()), &resealed).unwrap().newest(), second.newest());
    }

    #[test]
    fn a_successor_opens_nothing_of_before_and_finds_tokens_all_the_same() {
        let rng = SeededRng::dangerous_from_seed(3);
        let (first, key, sealed) = keyring(1);
        let (place, nil) = (first.seal_name(&Name::new("a")), ClusterId(Uuid::nil()));
        let (value, token, snapshot) =
            (first.seal_value(&place, b"old", &rng), first.seal_batch_token(b"t", &rng), first.seal_snapshot(b"sums"));
        let mut stored = sealed;
        for round in 0..2 {
            let rotated = Keyring::rotated(&key, nil, &stored, Timestamp(7), &rng).unwrap();
            stored = Keyring::succeed(&key, nil, &rotated, Timestamp(8), &rng).unwrap().seal(&key, nil, &rng);
            let next = Keyring::open(&key, nil, &stored).unwrap();
            let version = 3 + 2 * round;
            assert_eq!((next.oldest(), next.newest()), (version, KeyStatus { version, created: Timestamp(8) }));
            assert_ne!(next.seal_name(&Name::new("a")), place, "names are under another key");
            assert!(matches!(next.open_value(&place, &value), Err(ValueError::KeyVersion(1))));
            assert!(next.open_batch_token(&token).is_err() && next.check_snapshot(b"sums", &snapshot, Timestamp(8)).is_none());
            assert_eq!(
                (next.token_tag(b"t"), next.credential_tag("a", "b", b"c")),
                (first.token_tag(b"t"), first.credential_tag("a", "b", b"c"))
            );
            assert_ne!(next.audit_key("file").tag(b"t"), first.audit_key("file").tag(b"t"));
            assert_ne!(next.proof_public_key(), first.proof_public_key());
            let new = next.seal_value(&place, b"new", &rng);
            assert_eq!(next.open_value(&place, &new).unwrap().expose(), b"new");
        }
    }

    #[test]
    fn it_is_known_when_a_key_was_followed_by_another() {
        let (first, key, sealed) = keyring(1);
        let rotated = Keyring::rotated(&key, ClusterId(Uuid::nil()), &sealed, Timestamp(7), &SeededRng::dangerous_from_seed(3)).unwrap();
        let second = Keyring::open(&key, ClusterId(Uuid::nil()), &rotated).unwrap();
        assert_eq!(
            (first.superseded(1), second.superseded(1), second.superseded(2), second.superseded(0)),
            (None, Some(Timestamp(7)), None, None)
        );
    }

    #[test]
    fn a_stored_keyring_opens_with_its_key_and_cluster_only() {
        let (made, key, sealed) = keyring(1);
        let opened = Keyring::open(&key, ClusterId(Uuid::nil()), &sealed).unwrap();
        assert_eq!(made.token_tag(b"t"), opened.token_tag(b"t"));
        assert!(Keyring::open(&keyring(2).1, ClusterId(Uuid::nil()), &sealed).is_err(), "another key");
        assert!(Keyring::open(&key, ClusterId(Uuid::max()), &sealed).is_err(), "another cluster");
    }

    #[test]
    fn equal_credentials_of_different_owners_look_different() {
        let (keyring, ..) = keyring(1);
        let tag = keyring.credential_tag("a", "b", b"c");
        assert_eq!(tag, keyring.credential_tag("a", "b", b"c"));
        for (kind, owner, text) in [("x", "b", "c"), ("a", "x", "c"), ("a", "b", "x"), ("ab", "", "c"), ("a", "", "bc"), ("", "ab", "c")] {
            assert_ne!(tag, keyring.credential_tag(kind, owner, text.as_bytes()), "{kind} {owner} {text}");
        }
        assert_ne!(keyring.credential_tag("", "", b"t"), keyring.token_tag(b"t"));
    }

    #[test]
    fn a_snapshot_is_known_by_the_keyring_that_made_it_and_by_those_that_continue_it() {
        let (first, key, stored) = keyring(1);
        let sealed = first.seal_snapshot(b"sums");
        let rotated = |stored: &[u8], seed| {
            let rng = SeededRng::dangerous_from_seed(seed);
            let stored = Keyring::rotated(&key, ClusterId(Uuid::nil()), stored, Timestamp(7), &rng).unwrap();
            Keyring::open(&key, ClusterId(Uuid::nil()), &stored).unwrap()
        };
        let (second, other) = (rotated(&stored, 5), rotated(&stored, 6));
        assert_eq!(
            (first.check_snapshot(b"sums", &sealed, Timestamp(8)), second.check_snapshot(b"sums", &sealed, Timestamp(8))),
            (Some(1), Some(1))
        );
        let later = second.seal_snapshot(b"sums");
        assert_eq!(
            (second.check_snapshot(b"sums", &later, Timestamp(8)), first.check_snapshot(b"sums", &later, Timestamp(8))),
            (Some(2), None)
        );
        assert_eq!(other.check_snapshot(b"sums", &later, Timestamp(8)), None, "another history from the same beginning");
        assert_eq!(keyring(2).0.check_snapshot(b"sums", &sealed, Timestamp(8)), None, "another keyring");
        let later_by = |extra| Timestamp(7 + u64::try_from(SNAPSHOT_KEY_LIFE_MAX.as_millis()).unwrap() + extra);
        assert_eq!(
            [0, 1].map(|extra| second.check_snapshot(b"sums", &sealed, later_by(extra))),
            [Some(1), None],
            "its key was followed by another"
        );
        assert_eq!(first.check_snapshot(b"suns", &sealed, Timestamp(8)), None);
        for bit in 0..sealed.len() * 8 {
            let mut flipped = sealed.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(second.check_snapshot(b"sums", &flipped, Timestamp(8)), None, "bit {bit}");
        }
        for length in 0..sealed.len() {
            assert_eq!(first.check_snapshot(b"sums", &sealed[..length], Timestamp(8)), None);
        }
    }

    #[test]
    fn a_value_opens_under_its_own_name_only() {
        let rng = SeededRng::dangerous_from_seed(3);
        let (keyring, ..) = keyring(1);
        let (here, there) = (keyring.seal_name(&Name::new("a/b")), keyring.seal_name(&Name::new("a/c")));
        let sealed = keyring.seal_value(&here, b"s3cret", &rng);
        assert_eq!(keyring.open_value(&here, &sealed).unwrap().expose(), b"s3cret");
        assert!(keyring.open_value(&there, &sealed).is_err(), "moved");
        for byte in 0..sealed.len() {
            let mut flipped = sealed.clone();
            flipped[byte] ^= 1;
            assert!(keyring.open_value(&here, &flipped).is_err(), "byte {byte} flipped");
        }
        assert!(keyring.open_value(&here, &sealed[..4]).is_err(), "cut off");
    }

    #[test]
    fn a_batch_token_opens_with_its_keyring_only_and_is_no_value() {
        let rng = SeededRng::dangerous_from_seed(3);
        let (keyring, ..) = keyring(1);
        let sealed = keyring.seal_batch_token(b"s3cret", &rng);
        assert_eq!(sealed.len(), 6 + BATCH_TOKEN_OVERHEAD_BYTES);
        assert_eq!(keyring.open_batch_token(&sealed).unwrap().expose(), b"s3cret");
        assert!(self::keyring(2).0.open_batch_token(&sealed).is_err(), "another keyring");
        assert!(keyring.open_value(b"", &sealed).is_err(), "as a value");
        assert!(keyring.open_batch_token(&keyring.seal_value(b"", b"x", &rng)).is_err(), "a value");
        for byte in 0..sealed.len() {
            let mut flipped = sealed.clone();
            flipped[byte] ^= 1;
            assert!(keyring.open_batch_token(&flipped).is_err(), "byte {byte} flipped");
        }
        for length in 0..sealed.len() {
            assert!(keyring.open_batch_token(&sealed[..length]).is_err(), "cut off after {length}");
        }
    }
}
