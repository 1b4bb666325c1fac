//! [`Hasher`]: the SHA-256 of a file that is written piece by piece, computed by the writer or beside it.
//!
//! Always: the digest is the same either way. At most [`PIECES_QUEUED_MAX`] pieces wait for the thread, which ends when its hasher is dropped.

use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::JoinHandle;

use crypto::digest::Sha256;

/// A writer that is further ahead waits.
const PIECES_QUEUED_MAX: usize = 2;

const THREAD: &str = "hashing does not panic, and goes on until the last piece";

/// Where the hashing is done.
pub(super) enum Hasher {
    /// On the caller's thread.
    Inline(Box<Sha256>),
    /// On a thread of its own.
    Parallel { pieces: SyncSender<Vec<u8>>, thread: JoinHandle<Sha256> },
}

impl Hasher {
    /// For work in the background, which should leave the other processors to requests.
    pub(super) fn inline() -> Hasher {
        Hasher::Inline(Box::default())
    }

    /// For work that somebody waits for. Hashes inline if the system has no thread left.
    pub(super) fn parallel() -> Hasher {
        let (pieces, queue) = sync_channel::<Vec<u8>>(PIECES_QUEUED_MAX);
        let hash = move || {
            let mut sha = Sha256::new();
            queue.iter().for_each(|piece| sha.update(&piece));
            sha
        };
        match std::thread::Builder::new().name("snapshot-hash".into()).spawn(hash) {
            Ok(thread) => Hasher::Parallel { pieces, thread },
            Err(_) => Hasher::inline(),
        }
    }

    /// Hashes what `buffer` holds, and leaves it empty with the same capacity.
    pub(super) fn take(&mut self, buffer: &mut Vec<u8>) {
        match self {
            Hasher::Inline(sha) => {
                sha.update(buffer);
                buffer.clear();
            }
            Hasher::Parallel { pieces, .. } => pieces.send(std::mem::replace(buffer, Vec::with_capacity(buffer.capacity()))).expect(THREAD),
        }
    }

    /// The state after all pieces.
    pub(super) fn finish(self) -> Sha256 {
        match self {
            Hasher::Inline(sha) => *sha,
            Hasher::Parallel { pieces, thread } => {
                drop(pieces);
                thread.join().expect(THREAD)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_ways_give_the_digest_of_all_pieces_in_order() {
        let bytes: Vec<u8> = (0..10_000_u32).flat_map(u32::to_le_bytes).collect();
        for mut hasher in [Hasher::inline(), Hasher::parallel()] {
            let mut buffer = Vec::new();
            for piece in bytes.chunks(777) {
                buffer.extend_from_slice(piece);
                hasher.take(&mut buffer);
            }
            assert_eq!(hasher.finish().finish(), crypto::digest::sha256(&bytes));
        }
    }
}
