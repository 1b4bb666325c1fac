//! [`RaftRuntime`]: the thread on which Raft's tasks and the peers' connections run.
//!
//! A write passes through half a dozen tasks on each node: the core, the two replication streams, the connections, the state machine. Spread
//! over a runtime's workers, each hand-over wakes another thread; on one thread it is a push to a queue. And whatever requests do on the
//! other workers, a heartbeat waits behind Raft's own work only.
//!
//! Always: what blocks (a snapshot, a flush of the table) is done elsewhere, see [`crate::machine::blocking`].

use std::cell::Cell;
use std::io;
use std::time::{Duration, Instant};

use tokio::runtime::{Builder, Handle, Runtime};

/// How long a thread that waits for disks stays without work: for ever. Tokio panics when it has none, and the system gives it none.
const WAITING_THREAD_LIFE: Duration = Duration::from_secs(u32::MAX as u64);

/// How often the thread's stack is wiped while it rests, at most. Raft's timers wake it more often than every [`Timing::heartbeat`](crate::Timing),
/// so that nothing lies there for much longer.
const WIPE_INTERVAL: Duration = Duration::from_millis(5);

/// A runtime of one thread. What is started on it ends when this is dropped.
pub struct RaftRuntime {
    // Taken when it is dropped.
    runtime: Option<Runtime>,
}

impl RaftRuntime {
    /// Starts the thread.
    ///
    /// # Errors
    /// The system has no thread left.
    pub fn start() -> io::Result<RaftRuntime> {
        // Not the single-threaded kind: that one belongs to whoever drives it, and cannot be told from a simulation's.
        let mut lane = Builder::new_multi_thread();
        lane.worker_threads(1).thread_name("raft").on_thread_park(wipe_at_times);
        Ok(RaftRuntime { runtime: Some(build_runtime(&mut lane)?) })
    }

    /// Runs something there and waits for it: what it starts runs there as well. It goes on when the call is dropped.
    pub async fn run<T: Send + 'static>(&self, task: impl Future<Output = T> + Send + 'static) -> T {
        self.handle().spawn(task).await.expect("a task that panics ends the process, and the runtime outlives this call")
    }

    /// Where to start tasks.
    pub fn handle(&self) -> &Handle {
        self.runtime.as_ref().expect("taken by drop only").handle()
    }
}

/// A runtime that goes on when the system gives it no further thread.
///
/// # Errors
/// The system has no thread left to begin with.
pub fn build_runtime(builder: &mut Builder) -> io::Result<Runtime> {
    // Only workers are unparked. The many threads that wait for disks get no cache.
    let runtime = builder
        .on_thread_unpark(crypto::WipingAllocator::enable_thread_cache)
        .thread_keep_alive(WAITING_THREAD_LIFE)
        .enable_all()
        .build()?;
    // The first of those threads.
    runtime.spawn_blocking(|| ());
    Ok(runtime)
}

impl Drop for RaftRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            // Waiting is not allowed here: who drops it may be a task.
            runtime.shutdown_background();
        }
    }
}

/// What passes below the barrier is ciphertext, but shares and keys on their way to a peer come along here too.
fn wipe_at_times() {
    thread_local! {
        static WIPED: Cell<Option<Instant>> = const { Cell::new(None) };
    }
    let now = Instant::now();
    if WIPED.get().is_none_or(|wiped| now.duration_since(wiped) >= WIPE_INTERVAL) {
        crypto::wipe_resting_stack();
        WIPED.set(Some(now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn tasks_of_a_lane_share_one_thread_that_is_not_the_callers() {
        let raft_runtime = RaftRuntime::start().unwrap();
        let mut threads = Vec::new();
        for _ in 0..8 {
            let task = raft_runtime.handle().spawn(async {
                tokio::task::yield_now().await;
                (std::thread::current().id(), crate::machine::blocking(|| Ok(std::thread::current().id())).await.unwrap())
            });
            threads.push(task.await.unwrap());
        }
        let (first, _) = threads[0];
        assert!(threads.iter().all(|(thread, _)| *thread == first));
        assert_ne!(first, std::thread::current().id());
        assert!(threads.iter().all(|(_, blocking)| *blocking != first), "what blocks does not keep that thread");
    }
}
