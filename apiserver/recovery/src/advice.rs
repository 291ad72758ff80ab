//! Builds the commands that undo prints. Each reaches the same cluster and history as the command that prints it.

use kuorum_platform::shell;

use crate::object_id::ObjectId;

/// The words of the running command that a printed one repeats.
#[derive(Clone, Debug, Default)]
pub struct Advice {
    /// The flags that lead to the store.
    pub store: Vec<String>,
    /// The flags that lead to the API, which kubectl has too.
    pub api: Vec<String>,
    /// The flags with which a history is decoded.
    pub decoding: Vec<String>,
    /// The flags that choose another history than the store's own.
    pub backup: Vec<String>,
}

impl Advice {
    /// Returns the command that recovers `objects`. Those that have a namespace must have the same one.
    pub fn recover<'a>(&self, objects: impl IntoIterator<Item = &'a ObjectId>, revision: Option<u64>) -> String {
        let mut words = Vec::from(["kuorum", "ctl", "recover"].map(String::from));
        words.extend(names(objects));
        words.extend(revision.map(|revision| format!("--revision={revision}")));
        join(
            words
                .iter()
                .chain(&self.backup)
                .chain(&self.decoding)
                .chain(&self.api)
                .chain(&self.store),
        )
    }

    /// Returns the command that recovers an object which is yet to be deleted, so that no snapshot can show that.
    pub(crate) fn recover_later(&self, object: &ObjectId) -> String {
        Self { backup: Vec::new(), ..self.clone() }.recover([object], None)
    }

    /// Returns the command that saves a snapshot as `FILE`.
    pub fn save_snapshot(&self) -> String {
        let words = ["kuorum", "ctl", "snapshot", "save", "FILE"].map(String::from);
        join(words.iter().chain(&self.store))
    }

    pub(crate) fn kubectl(&self, verb: &str, object: &ObjectId, flags: &[&str]) -> String {
        let mut words = vec!["kubectl".to_owned(), verb.to_owned()];
        words.extend(names([object]));
        words.extend(flags.iter().copied().map(String::from));
        join(words.iter().chain(&self.api))
    }
}

/// Returns the words that name objects. Each begins with its resource, so that no name can pass for a flag.
fn names<'a>(objects: impl IntoIterator<Item = &'a ObjectId>) -> Vec<String> {
    let objects = Vec::from_iter(objects);
    let mut words = Vec::from_iter(objects.iter().map(|id| format!("{}/{}", id.resource, id.name)));
    if let Some(id) = objects.iter().find(|id| !id.namespace.is_empty()) {
        words.extend(["-n".to_owned(), id.namespace.clone()]);
    }
    words
}

fn join<'a>(words: impl Iterator<Item = &'a String>) -> String {
    shell::command(&Vec::from_iter(words.map(String::as_str)))
}
