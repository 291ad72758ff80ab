//! A lazily built value that can be dropped when memory is short, and is then built again.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

pub struct Releasable<T> {
    state: Mutex<State<T>>,
    /// Makes concurrent users wait for one build. It is not the lock of `state`, so that a release never waits for it.
    building: Mutex<()>,
}

struct State<T> {
    value: Option<Arc<T>>,
    /// Whether the value was asked for since the last [`Releasable::release_if_idle`].
    used: bool,
}

impl<T> Releasable<T> {
    pub fn empty() -> Self {
        Releasable {
            state: Mutex::new(State { value: None, used: false }),
            building: Mutex::new(()),
        }
    }

    pub fn get(&self) -> Option<Arc<T>> {
        let mut state = lock(&self.state);
        state.used = true;
        state.value.clone()
    }

    pub fn get_or_build(&self, build: impl FnOnce() -> Arc<T>) -> Arc<T> {
        if let Some(value) = self.get() {
            return value;
        }

        let _building = lock(&self.building);
        let value = self.get().unwrap_or_else(build);
        *lock(&self.state) = State { value: Some(value.clone()), used: true };
        value
    }

    /// Drops the value unless it was used since the previous call. Those who hold it keep it.
    pub fn release_if_idle(&self) {
        let mut state = lock(&self.state);
        if !state.used {
            state.value = None;
        }
        state.used = false;
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // A panic in a build leaves the state as it was.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_kept_while_it_is_used_between_releases() {
        let slot = Releasable::<u32>::empty();
        for round in 0..3 {
            assert_eq!(*slot.get_or_build(|| Arc::new(round)), 0);
            slot.release_if_idle();
        }

        slot.release_if_idle();
        assert_eq!(*slot.get_or_build(|| Arc::new(7)), 7);
    }
}
