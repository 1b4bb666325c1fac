//! What backends keep in memory between requests, beside their records.

use std::any::{Any, TypeId};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

/// One value of each type, made when it is first asked for. It belongs to the service, and so it ends when the node is sealed.
#[derive(Default)]
pub struct Memory(Mutex<BTreeMap<TypeId, Arc<dyn Any + Send + Sync>>>);

impl Memory {
    /// The value of a type.
    ///
    /// # Panics
    /// Never: each value is kept by its type.
    pub fn of<T: Any + Send + Sync + Default>(&self) -> Arc<T> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let value = known.entry(TypeId::of::<T>()).or_insert_with(|| Arc::new(T::default()));
        Arc::clone(value).downcast().expect("each value is kept by its type")
    }
}
