//! Keeps what happens to a resource while a new observer reads its objects.

use std::sync::Arc;

use parking_lot::Mutex;

use super::Observer;
use crate::object::Object;

#[derive(Default)]
pub(crate) struct Backlog(Mutex<Vec<Notification>>);

enum Notification {
    Replaced(Vec<Arc<Object>>),
    ReplacedMore(Vec<Arc<Object>>),
    Unloaded,
    Changed(Option<Arc<Object>>, Option<Arc<Object>>),
}

impl Backlog {
    pub fn pass_to(&self, observer: &dyn Observer) {
        let notifications = std::mem::take(&mut *self.0.lock());
        for notification in notifications {
            match notification {
                Notification::Replaced(objects) => observer.replaced(&objects),
                Notification::ReplacedMore(objects) => observer.replaced_more(&objects),
                Notification::Unloaded => observer.unloaded(),
                Notification::Changed(before, after) => observer.changed(before.as_ref(), after.as_ref()),
            }
        }
    }
}

impl Observer for Backlog {
    fn replaced(&self, objects: &[Arc<Object>]) {
        self.0.lock().push(Notification::Replaced(objects.to_vec()));
    }

    fn replaced_more(&self, objects: &[Arc<Object>]) {
        self.0.lock().push(Notification::ReplacedMore(objects.to_vec()));
    }

    fn unloaded(&self) {
        self.0.lock().push(Notification::Unloaded);
    }

    fn changed(&self, before: Option<&Arc<Object>>, after: Option<&Arc<Object>>) {
        self.0.lock().push(Notification::Changed(before.cloned(), after.cloned()));
    }
}
