//! Tracks which mutating webhooks or policies must be reinvoked: those with `reinvocationPolicy: IfNeeded` after which
//! the object has changed.

use kuorum_schema::Value;

#[derive(Clone, Default)]
pub struct Reinvocation {
    /// The webhooks or policies that have seen the current state of the object.
    up_to_date: Vec<String>,
    pending: Vec<String>,
    /// The object after the first pass. Kept only if a reinvocation is possible.
    last_output: Option<Value>,
}

impl Reinvocation {
    /// Starts a pass. Other plugins may have changed the object since the previous pass.
    pub fn begin_pass(&mut self, object: Option<&Value>) {
        if self.last_output.as_ref().is_some_and(|last| Some(last) != object) {
            self.object_changed();
        }
    }

    pub fn should_reinvoke(&self, id: &str) -> bool {
        self.pending.iter().any(|pending| pending == id)
    }

    pub fn object_changed(&mut self) {
        self.pending.append(&mut self.up_to_date);
    }

    /// Records that `id` has seen the object and must be reinvoked if it changes.
    pub fn add_reinvocable(&mut self, id: String) {
        self.up_to_date.push(id);
    }

    pub fn end_pass(&mut self, object: Option<&Value>) {
        self.last_output = if self.up_to_date.is_empty() { None } else { object.cloned() };
    }
}
