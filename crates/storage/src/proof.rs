//! Proof that a change was proposed by a member that has the cluster's keys: [`Proven`], the form in which changes are proposed once the table
//! holds a [`ProofKey`].
//!
//! Always: tag and signature are over everything that decides what the change does and when it is valid; an encoded proof decodes to itself.
//! Knows no cryptography: who has the keys makes and checks tag and signature. Layout: `docs/storage-format.md`, "Proof".

use bytes::{BufMut, Bytes, BytesMut};
use types::Index;

use crate::batch::DecodeError;
use crate::codec::{Malformed, Reader};
use crate::table::{Change, ReadError, TableView};

/// The version byte of a change with a proof. A change without one begins with another.
pub const PROVEN_VERSION: u8 = 4;
/// Tag (HMAC-SHA256), in bytes.
pub const TAG_BYTES: usize = 32;
/// Signature (Ed25519), in bytes.
pub const SIGNATURE_BYTES: usize = 64;
/// Key version, id and anchor, in front of the change.
const CLAIM_HEAD_BYTES: usize = 4 + 16 + 8;

/// The record's key: in the area of what is in clear, so that sealed nodes can check signatures.
pub const PROOF_KEY_KEY: &[u8] = b"\0proof-key";
/// The version byte of the record.
const PROOF_KEY_VERSION: u8 = 1;
/// The first byte of the keys of all records in clear.
pub const CLEAR_AREA: u8 = 0;

/// By what a change must be proven.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    /// By nothing: it changes nothing.
    Nothing,
    /// By the tag, which only nodes with the keys can check.
    Tag,
    /// By the signature as well: it changes records in clear, on which sealed nodes rely too.
    Signature,
}

impl Need {
    /// What `change` needs.
    pub fn of(change: &Change) -> Need {
        match change {
            Change::Blank | Change::Membership(_) => Need::Nothing,
            Change::Adopt(_) => Need::Signature,
            Change::Batch(batch) if batch.writes.iter().any(|write| write.key.first() == Some(&CLEAR_AREA)) => Need::Signature,
            Change::Batch(batch) if batch.writes.is_empty() => Need::Nothing,
            Change::Batch(_) => Need::Tag,
        }
    }
}

/// A change that is about to be proven.
#[derive(Debug, Clone, Copy)]
pub struct Draft<'a> {
    /// Names the proposal: each is valid once.
    pub id: u128,
    /// An entry that was committed before. The change is valid only in one of a limited number of entries after it.
    pub anchor: Index,
    /// An encoded change.
    pub change: &'a [u8],
}

impl Draft<'_> {
    /// The change with its proof. `tag` and `sign` are given what they are over.
    pub fn prove(
        self,
        key_version: u32,
        tag: impl FnOnce(&[u8]) -> [u8; TAG_BYTES],
        sign: Option<impl FnOnce(&[u8]) -> [u8; SIGNATURE_BYTES]>,
    ) -> Bytes {
        let signature_bytes = if sign.is_some() { SIGNATURE_BYTES } else { 0 };
        let claim_at = 1 + TAG_BYTES + 1 + signature_bytes;
        let mut out = BytesMut::with_capacity(claim_at + CLAIM_HEAD_BYTES + self.change.len());
        out.put_u8(PROVEN_VERSION);
        out.put_bytes(0, TAG_BYTES);
        out.put_u8(u8::from(sign.is_some()));
        out.put_bytes(0, signature_bytes);
        out.put_u32_le(key_version);
        out.put_u128_le(self.id);
        out.put_u64_le(self.anchor.0);
        out.put_slice(self.change);
        let (head, claim) = out.split_at_mut(claim_at);
        head[1..=TAG_BYTES].copy_from_slice(&tag(claim));
        if let Some(sign) = sign {
            head[2 + TAG_BYTES..].copy_from_slice(&sign(claim));
        }
        out.freeze()
    }
}

/// A change with its proof, decoded but not checked. Shares memory with what it was decoded from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proven {
    /// Over [`Proven::claim`].
    pub tag: [u8; TAG_BYTES],
    /// Over the same.
    pub signature: Option<[u8; SIGNATURE_BYTES]>,
    /// Key version, id, anchor and change, as they are encoded.
    pub claim: Bytes,
    /// The version of the keyring's key that both were made with.
    pub key_version: u32,
    /// See [`Draft::id`].
    pub id: u128,
    /// See [`Draft::anchor`].
    pub anchor: Index,
    /// The encoded change.
    pub change: Bytes,
}

impl Proven {
    /// Whether these are the bytes of a change with a proof.
    pub fn is_one(bytes: &[u8]) -> bool {
        bytes.first() == Some(&PROVEN_VERSION)
    }

    /// Reads the stored form, without a look at the change.
    pub fn decode(bytes: &Bytes) -> Result<Proven, DecodeError> {
        let mut reader = Reader::new(bytes);
        match reader.u8("version")? {
            PROVEN_VERSION => {}
            version => return Err(DecodeError::Version { version }),
        }
        let tag = reader.array("tag")?;
        let signature = if reader.flag("mark of a signature")? { Some(reader.array("signature")?) } else { None };
        let claim = bytes.slice(reader.offset()..);
        let key_version = reader.u32("key version")?;
        let id = u128::from_le_bytes(reader.array("id")?);
        let anchor = Index(reader.u64("anchor")?);
        Ok(Proven { tag, signature, claim, key_version, id, anchor, change: reader.rest() })
    }

    /// Reads the change in the stored form.
    pub(crate) fn decode_change(bytes: &Bytes) -> Result<Change, DecodeError> {
        let proven = Proven::decode(bytes)?;
        let offset = bytes.len() - proven.change.len();
        if Proven::is_one(&proven.change) {
            return Err(DecodeError::Malformed { what: "a proof within a proof", offset });
        }
        Change::decode(&proven.change).map_err(|error| match error {
            DecodeError::Malformed { what, offset: within } => DecodeError::Malformed { what, offset: offset + within },
            version => version,
        })
    }
}

/// The public half of the key that signs what changes records in clear: a record in clear itself, so that sealed nodes can check signatures.
/// While there is none, no proofs are asked for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProofKey {
    /// The version of the keyring's key that it was derived from.
    pub key_version: u32,
    /// Ed25519.
    pub public_key: [u8; 32],
    /// Entries up to this one may lack a tag: they were proposed before everybody knew of this record.
    pub plain_until: Index,
}

impl ProofKey {
    /// The stored form.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(1 + 4 + 32 + 8);
        out.put_u8(PROOF_KEY_VERSION);
        out.put_u32_le(self.key_version);
        out.put_slice(&self.public_key);
        out.put_u64_le(self.plain_until.0);
        out.freeze()
    }

    /// Reads the stored form.
    pub fn decode(bytes: &Bytes) -> Result<ProofKey, DecodeError> {
        let mut reader = Reader::new(bytes);
        match reader.u8("version")? {
            PROOF_KEY_VERSION => {}
            version => return Err(DecodeError::Version { version }),
        }
        let key_version = reader.u32("key version")?;
        let (public_key, plain_until) = (reader.array("public key")?, Index(reader.u64("last entry without a proof")?));
        reader.finish().map_err(|error: Malformed| DecodeError::from(error))?;
        Ok(ProofKey { key_version, public_key, plain_until })
    }

    /// The record in a table, and the entry that wrote it.
    pub fn of_table(view: &dyn TableView) -> Result<Option<(ProofKey, Index)>, ReadError> {
        let Some(cell) = view.get(PROOF_KEY_KEY)? else { return Ok(None) };
        let record = ProofKey::decode(&cell.value).map_err(|error| ReadError::Corrupt(format!("the record of the proof key: {error}")))?;
        Ok(Some((record, Index(cell.revision.0.saturating_sub(1)))))
    }
}

#[cfg(test)]
mod tests {
    use types::Revision;

    use super::*;
    use crate::{Adoption, Batch, Expectation, Staged, Write};

    fn batch(keys: &[&'static [u8]]) -> Batch {
        let write = |key: &&'static [u8]| Write { key: Bytes::from_static(key), value: None };
        let expectations = vec![Expectation { key: Bytes::from_static(b"\0epoch"), revision: Revision(7) }];
        Batch { expectations, writes: keys.iter().map(write).collect() }
    }

    fn proven(change: &[u8], signed: bool) -> Bytes {
        let draft = Draft { id: 0x0102_0304, anchor: Index(9), change };
        let tag = |claim: &[u8]| [u8::try_from(claim.len() % 251).unwrap(); TAG_BYTES];
        draft.prove(3, tag, signed.then_some(|_: &[u8]| [0xee; SIGNATURE_BYTES]))
    }

    #[test]
    fn golden_proofs_of_version_4() {
        let change = batch(&[b"name"]).encode().unwrap();
        for (name, signed) in [("golden/storage/proven-v4.bin", false), ("golden/storage/proven-v4-signed.bin", true)] {
            let golden = Bytes::from(crate::golden::check(name, &proven(&change, signed)));
            let read = Proven::decode(&golden).unwrap();
            assert_eq!((read.key_version, read.id, read.anchor, read.signature.is_some()), (3, 0x0102_0304, Index(9), signed));
            assert_eq!((&read.change, read.tag), (&change, [u8::try_from(read.claim.len() % 251).unwrap(); TAG_BYTES]));
            assert_eq!(Change::decode(&golden).unwrap(), Change::Batch(batch(&[b"name"])), "the proof changes nothing of what it is for");
        }
    }

    #[test]
    fn golden_proof_key_of_version_1() {
        let record = ProofKey { key_version: 2, public_key: [7; 32], plain_until: Index(300) };
        let golden = crate::golden::check("golden/storage/proof-key-v1.bin", &record.encode());
        assert_eq!(ProofKey::decode(&golden.clone().into()).unwrap(), record);
        for length in 0..golden.len() {
            assert!(ProofKey::decode(&Bytes::copy_from_slice(&golden[..length])).is_err(), "{length}");
        }
    }

    #[test]
    fn every_cut_and_a_proof_within_a_proof_are_refused() {
        let whole = proven(&batch(&[b"name"]).encode().unwrap(), true);
        for length in 0..whole.len() {
            assert!(Change::decode(&whole.slice(..length)).is_err(), "{length}");
        }
        assert!(matches!(Change::decode(&proven(&whole, false)), Err(DecodeError::Malformed { what: "a proof within a proof", .. })));
    }

    #[test]
    fn what_sealed_nodes_rely_on_needs_a_signature() {
        let adoption = Adoption {
            from: Bytes::from_static(b"x"),
            stream: None,
            staged: Staged::default(),
            kept: vec![],
            replaced: None,
            batch: batch(&[]),
        };
        for (change, need) in [
            (Change::Blank, Need::Nothing),
            (Change::Membership(Bytes::new()), Need::Nothing),
            (Change::Batch(batch(&[])), Need::Nothing),
            (Change::Batch(batch(&[b"\x01name"])), Need::Tag),
            (Change::Batch(batch(&[b"\xf0staged"])), Need::Tag),
            (Change::Batch(batch(&[b"\x01name", b"\0seals"])), Need::Signature),
            (Change::Batch(batch(&[b"\0epoch"])), Need::Signature),
            (Change::Batch(batch(&[b"\0feature-level"])), Need::Signature),
            (Change::Adopt(adoption), Need::Signature),
        ] {
            assert_eq!(Need::of(&change), need, "{change:?}");
        }
    }
}
