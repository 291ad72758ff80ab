//! The signal that ends the watches of one connection when its front-end drains.

use std::sync::Arc;

use tokio::sync::Semaphore;

/// Each watch waits for a permit. There is one semaphore per connection, so idle watches share no lock beyond that.
#[derive(Clone)]
pub struct WatchDrain(Arc<Semaphore>);

impl Default for WatchDrain {
    fn default() -> Self {
        WatchDrain(Arc::new(Semaphore::new(0)))
    }
}

impl WatchDrain {
    /// Ends the watch that has been waiting longest.
    pub fn end_oldest(&self) {
        self.0.add_permits(1);
    }

    /// Ends all watches, including those that start later.
    pub fn end_all(&self) {
        self.0.close();
    }

    pub fn has_ended_all(&self) -> bool {
        self.0.is_closed()
    }

    /// Resolves when the watch that awaits it must end.
    pub async fn ended(self) {
        if let Ok(permit) = self.0.acquire().await {
            permit.forget();
        }
    }
}
