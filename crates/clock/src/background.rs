//! Spawns futures as background tasks.

use std::pin::Pin;

use tokio::task::JoinHandle;

/// A boxed future. The runtime's task code is generic, so boxing lets it be compiled once instead of once for each
/// future type.
pub type BoxedFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Runs a future in the background. It continues even if the handle is dropped.
pub fn spawn<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    let job: BoxedFuture<T> = Box::pin(future);
    tokio::spawn(job)
}

/// Boxes a call's future. `Box::pin` would build it on the stack, and then copy several KiB that are still uninitialized.
#[inline(always)]
pub fn pin_in_place<F>(build: impl FnOnce() -> F) -> Pin<Box<F>> {
    Box::into_pin(Box::write(Box::new_uninit(), build()))
}
