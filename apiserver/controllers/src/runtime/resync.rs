//! The progress of a queue's resync. It goes in steps, because all controllers and the renewal of their Lease share one
//! task, and because the keys of all objects would take much memory, and delay those of new changes.

use std::collections::VecDeque;
use std::sync::Arc;

use super::queue::Queue;

/// A resync pauses while this many keys are about to run.
pub const BACKLOG_MAX: usize = 512;

/// Adds the keys of a few objects from a position on, which is empty at first. Returns the position of the rest.
pub type ResyncStep = Arc<dyn Fn(&Queue, &str) -> Option<String> + Send + Sync>;

#[derive(Default)]
pub struct Resync {
    sources: Vec<ResyncStep>,
    /// The sources that the current resync has not finished, each with its position.
    unfinished: VecDeque<(ResyncStep, String)>,
}

impl Resync {
    pub fn add_source(&mut self, step: ResyncStep) {
        self.sources.push(step);
    }

    pub fn begin(&mut self) {
        self.unfinished = self.sources.iter().map(|step| (step.clone(), String::new())).collect();
    }

    pub fn abandon(&mut self) {
        self.unfinished.clear();
    }

    pub fn is_finished(&self) -> bool {
        self.unfinished.is_empty()
    }

    pub fn step(&mut self, queue: &Queue) {
        if let Some((step, position)) = self.unfinished.pop_front()
            && let Some(rest) = step(queue, &position)
        {
            self.unfinished.push_front((step, rest));
        }
    }
}
