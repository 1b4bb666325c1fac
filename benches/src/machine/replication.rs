//! The least that three nodes on this machine must do for one client's write: a thread each that passes bytes on and syncs them.
//!
//! Always: a write is answered when the leader and one follower have synced it. Nothing is parsed, checked, encrypted or applied, and the files
//! are written over, so that no sync has a file to lengthen.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};

use super::{MESSAGE_BYTES, OVERWRITTEN_BLOCKS, Percentiles, WRITE_BYTES, connection, repeat};

/// Of writes, one after another for as long as `probe`, with logs in `folder`.
pub(super) fn measure(folder: &Path, probe: Duration) -> Result<Percentiles> {
    let log = || Log::create(folder).with_context(|| format!("create a log in {}", folder.display()));
    let (mut client, from_client) = connection()?;
    // Both followers answer into one connection, so that the leader waits for the faster one.
    let (to_leader, acknowledgements) = connection()?;
    let (mut to_followers, mut followers) = (Vec::new(), Vec::new());
    for _ in 0..2 {
        let (near, far) = connection()?;
        to_followers.push(near);
        followers.push((far, to_leader.try_clone().context("share a connection")?, log()?));
    }
    drop(to_leader);
    let leader_log = log()?;
    // Each thread ends when the one before it hangs up. If one fails, the client's connection ends.
    std::thread::scope(move |scope| {
        for (entries, to_leader, log) in followers {
            scope.spawn(move || follow(entries, to_leader, log));
        }
        scope.spawn(move || lead(from_client, to_followers, acknowledgements, leader_log));
        let mut message = [0; MESSAGE_BYTES];
        repeat(probe, || client.write_all(&message).and_then(|()| client.read_exact(&mut message)).context("replicate a write"))
    })
}

fn lead(mut client: TcpStream, mut followers: Vec<TcpStream>, mut acknowledgements: TcpStream, mut log: Log) -> io::Result<()> {
    let (mut message, mut acknowledged) = ([0; MESSAGE_BYTES], [0; 8]);
    for index in 1_u64.. {
        client.read_exact(&mut message)?;
        followers.iter_mut().try_for_each(|follower| follower.write_all(&message))?;
        log.write_and_sync()?;
        while u64::from_le_bytes(acknowledged) < index {
            acknowledgements.read_exact(&mut acknowledged)?;
        }
        client.write_all(&message)?;
    }
    Ok(())
}

/// Syncs all that has come with one call, as a follower that lags does.
fn follow(mut entries: TcpStream, mut leader: TcpStream, mut log: Log) -> io::Result<()> {
    let (mut buffer, mut received) = (vec![0; 256 * MESSAGE_BYTES], 0);
    loop {
        match entries.read(&mut buffer)? {
            0 => return Ok(()),
            bytes => received += bytes,
        }
        log.write_and_sync()?;
        leader.write_all(&((received / MESSAGE_BYTES) as u64).to_le_bytes())?;
    }
}

/// A file whose blocks are written over in turn.
struct Log {
    file: File,
    writes: u64,
}

impl Log {
    fn create(folder: &Path) -> io::Result<Log> {
        let mut file = tempfile::tempfile_in(folder)?;
        (0..OVERWRITTEN_BLOCKS).try_for_each(|_| file.write_all(&[0; WRITE_BYTES]))?;
        file.sync_all()?;
        Ok(Log { file, writes: 0 })
    }

    fn write_and_sync(&mut self) -> io::Result<()> {
        self.file.write_all_at(&[0xA5; WRITE_BYTES], self.writes % OVERWRITTEN_BLOCKS * WRITE_BYTES as u64)?;
        self.writes += 1;
        self.file.sync_data()
    }
}
