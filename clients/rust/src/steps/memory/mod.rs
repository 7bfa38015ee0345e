//! The server's rules for durable steps, in memory and on a virtual clock.

use std::future::ready;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::store::{Pending, Store};
use crate::Error;
use crate::logging::warnings::warn_once;
use crate::proto::{
    BeginStepRequest, GetStepsResponse, OpenWait, SaveStepRequest, Step, SuspendTaskRequest,
};

mod submits;
mod task;
mod world;

pub use task::{child_step, step};
pub use world::{ROOT, World};

#[derive(Debug, Clone, Default)]
pub struct MemoryStore {
    world: Arc<Mutex<World>>,
    id: usize,
}

impl MemoryStore {
    pub fn of_task(&self, id: usize) -> Self {
        Self { id, ..self.clone() }
    }

    pub fn lock(&self) -> MutexGuard<'_, World> {
        self.world.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change<T: Send + 'static>(
        &self,
        change: impl FnOnce(&mut World) -> Result<T, Error>,
    ) -> Pending<'_, T> {
        let world = &mut *self.lock();
        let response = match change(world) {
            Ok(_) if world.replays => Err(Error::Suspended),
            response => response,
        };
        Box::pin(ready(world.tasks[self.id].check_limits().and(response)))
    }
}

impl Store for MemoryStore {
    fn linger(&self) -> Duration {
        Duration::from_millis(20)
    }

    fn is_in_memory(&self) -> bool {
        true
    }

    fn warn_once(&self, warning: &str) {
        warn_once(warning);
    }

    fn load(&self) -> Pending<'_, GetStepsResponse> {
        let task = &self.lock().tasks[self.id];
        let waits = task.waits.iter().map(|wait| OpenWait {
            name: wait.name.clone(),
            ..Default::default()
        });
        Box::pin(ready(Ok(GetStepsResponse {
            steps: task.steps.clone(),
            waits: waits.collect(),
            ..Default::default()
        })))
    }

    fn begin(&self, request: BeginStepRequest) -> Pending<'_, Step> {
        Box::pin(ready(Ok(self.lock().tasks[self.id].begin(&request))))
    }

    fn save(&self, request: SaveStepRequest) -> Pending<'_, Step> {
        self.change(|world| Ok(world.tasks[self.id].save(request, world.now)))
    }

    fn suspend(&self, request: SuspendTaskRequest) -> Pending<'_, Vec<Step>> {
        self.lock().tasks[self.id].order = Some(request.order());
        match request.poll {
            // This may change nothing, so a replay after it would repeat it indefinitely.
            Some(poll) => Box::pin(ready(self.lock().poll(
                self.id,
                &request,
                poll.from_number.into(),
            ))),
            None if request.race.is_empty() => {
                self.change(|world| world.suspend(self.id, &request))
            }
            None => self.change(|world| world.race(self.id, &request)),
        }
    }
}
