//! The service while the barrier is open: built by unseal, dropped by seal.

use std::pin::pin;
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use barrier::{Barrier, Journal};
use crypto::Rng;
use service::{Node, Service, Settings};
use storage::DataDir;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;
use types::Clock;

/// Where listeners find the service; empty while sealed.
#[derive(Clone)]
pub(crate) struct Serving(Arc<Place<Service>>);

impl Serving {
    pub(crate) fn new() -> Serving {
        Serving(Arc::new(Place::new()))
    }

    /// As it is now.
    pub(crate) fn service(&self) -> Option<Arc<Service>> {
        self.0.content.load_full()
    }

    /// See [`Service::is_busy`]. A sealed node is not.
    pub(crate) fn is_busy(&self) -> bool {
        self.0.content.load().as_ref().is_some_and(|service| service.is_busy())
    }

    /// For a request; `None` if the node is sealed. The service is built a moment after the barrier opens, and nobody who was told that the node is
    /// open may find it sealed: so that moment is waited for.
    pub(crate) async fn service_of(&self, barrier: &Barrier) -> Option<Arc<Service>> {
        self.0.get(|| !barrier.is_sealed()).await
    }
}

/// Holds something, or will in a moment, or not.
struct Place<T> {
    content: ArcSwapOption<T>,
    changed: Notify,
}

impl<T> Place<T> {
    fn new() -> Place<T> {
        Place { content: ArcSwapOption::empty(), changed: Notify::new() }
    }

    fn put(&self, content: Option<Arc<T>>) {
        self.content.store(content);
        self.changed.notify_waiters();
    }

    /// The content. While there is none and `is_due`, waits for the next [`Place::put`].
    async fn get(&self, is_due: impl Fn() -> bool) -> Option<Arc<T>> {
        loop {
            if let Some(content) = self.content.load_full() {
                return Some(content);
            }
            let mut changed = pin!(self.changed.notified());
            // From here on a change is noticed, so it is looked once more.
            changed.as_mut().enable();
            if self.content.load().is_none() {
                if !is_due() {
                    return None;
                }
                changed.await;
            }
        }
    }
}

/// What following the barrier needs.
pub(crate) struct Follow {
    pub(crate) barrier: Barrier,
    pub(crate) serving: Serving,
    pub(crate) data_dir: Arc<DataDir>,
    pub(crate) journal: Arc<dyn Journal>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) rng: Arc<dyn Rng>,
    pub(crate) settings: Settings,
    pub(crate) node: Arc<dyn Node>,
    pub(crate) health: HealthReporter,
    pub(crate) stop: CancellationToken,
}

/// Builds and drops the service as the barrier opens and seals, and tells gRPC health.
pub(crate) async fn follow(parts: Follow) {
    let mut open = parts.barrier.watch_open();
    loop {
        let is_open = *open.borrow_and_update();
        let service = is_open.then(|| {
            let (clock, rng) = (Arc::clone(&parts.clock), Arc::clone(&parts.rng));
            let node = Arc::clone(&parts.node);
            Arc::new(Service::new(Arc::new(parts.barrier.clone()), clock, rng, parts.settings.clone(), node))
        });
        let status = if service.is_some() { ServingStatus::Serving } else { ServingStatus::NotServing };
        parts.serving.0.put(service.clone());
        parts.health.set_service_status("", status).await;
        if is_open {
            remember_cluster(&parts).await;
        }
        let jobs = async {
            match &service {
                Some(service) => {
                    let joining = service.join_journal(Arc::clone(&parts.journal), parts.data_dir.node());
                    tokio::join!(service.run_background_jobs(), joining);
                }
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = parts.stop.cancelled() => {
                // It still serves, but not for long.
                parts.health.set_service_status("", ServingStatus::NotServing).await;
                return;
            }
            changed = open.changed() => if changed.is_err() { return },
            () = jobs => {}
        }
    }
}

/// Once this node was opened, its folder belongs to that cluster for good.
async fn remember_cluster(parts: &Follow) {
    match parts.barrier.status().await {
        Ok(status) => {
            if let Some((cluster, _)) = status.cluster {
                parts.journal.bind_cluster(cluster);
                let replaced = parts.barrier.replaced_clusters().unwrap_or_default();
                if let Err(error) = parts.data_dir.rebind_cluster(cluster, &replaced) {
                    tracing::error!(%error, "bind the data folder to the cluster");
                }
            }
        }
        Err(error) => tracing::error!(%error, "read the cluster's id"),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn who_was_told_that_the_node_is_open_does_not_find_it_sealed() {
        let (place, is_open) = (Place::new(), AtomicBool::new(false));
        let get = || place.get(|| is_open.load(Ordering::Relaxed));
        assert_eq!(get().now_or_never(), Some(None), "sealed");
        is_open.store(true, Ordering::Relaxed);
        let mut early = Box::pin(get());
        assert_eq!((&mut early).now_or_never(), None, "open, and about to serve");
        place.put(Some(Arc::new(7)));
        assert_eq!((early.await, get().await), (Some(Arc::new(7)), Some(Arc::new(7))));
        // Sealed again before it served.
        place.put(None);
        let mut late = Box::pin(get());
        assert_eq!((&mut late).now_or_never(), None);
        is_open.store(false, Ordering::Relaxed);
        place.put(None);
        assert_eq!(late.await, None);
    }
}
