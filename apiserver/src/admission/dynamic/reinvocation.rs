//! Which mutating webhooks or policies are asked a second time: those that wish it, if the object has changed since.

use serde_json::Value;

#[derive(Clone, Default)]
pub struct Reinvocation {
    /// They have seen the object as it is now.
    satisfied: Vec<String>,
    due: Vec<String>,
    /// The object after the first pass, if anybody cares.
    last_output: Option<Value>,
}

impl Reinvocation {
    /// At the beginning of a pass: other plugins may have changed the object since the last one.
    pub fn begin(&mut self, object: Option<&Value>) {
        if self.last_output.as_ref().is_some_and(|last| Some(last) != object) {
            self.object_changed();
        }
    }

    pub fn is_due(&self, id: &str) -> bool {
        self.due.iter().any(|due| due == id)
    }

    pub fn object_changed(&mut self) {
        self.due.append(&mut self.satisfied);
    }

    /// `id` has seen the object, and wants to see later changes.
    pub fn subscribe(&mut self, id: String) {
        self.satisfied.push(id);
    }

    pub fn end(&mut self, object: Option<&Value>) {
        self.last_output = object.filter(|_| !self.satisfied.is_empty()).cloned();
    }
}
