//! Estimates the memory that objects take in a cache.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Object;
use super::json::JsonLine;
use super::template::Template;
use crate::memory::OBJECT_OVERHEAD_BYTES;

/// Counts a template with the object that it is a version of, and so not at all once that has been replaced.
pub(crate) fn cached_bytes<'a>(objects: impl Iterator<Item = &'a Arc<Object>>) -> usize {
    objects.map(|object| object.own_bytes() + OBJECT_OVERHEAD_BYTES).sum()
}

impl Object {
    /// Notes that the object has entered a cache, and returns the memory that this keeps alive. That includes its
    /// template, if no other cached object has it.
    pub(crate) fn enter_cache(&self) -> usize {
        self.bytes_with_template(|template| template.cached_users.fetch_add(1, Ordering::Relaxed) == 0)
    }

    /// Undoes [`Object::enter_cache`], and returns the memory that this frees.
    pub(crate) fn leave_cache(&self) -> usize {
        self.bytes_with_template(|template| template.cached_users.fetch_sub(1, Ordering::Relaxed) == 1)
    }

    /// Returns the memory that this object would add to a cache, in the place of `old`.
    pub(crate) fn bytes_beyond(&self, old: Option<&Object>) -> usize {
        let users = |template: &Template| template.cached_users.load(Ordering::Relaxed);
        let is_kept = |template: &Template| self.template().is_some_and(|own| std::ptr::eq(own, template));
        let freed = old.map_or(0, |old| old.bytes_with_template(|template| users(template) == 1 && !is_kept(template)));
        self.bytes_with_template(|template| users(template) == 0).saturating_sub(freed)
    }

    fn template(&self) -> Option<&Template> {
        match &self.json_line {
            JsonLine::Template(template) => Some(template),
            line => line.shared_template(),
        }
    }

    fn bytes_with_template(&self, counts: impl FnOnce(&Template) -> bool) -> usize {
        let own = if matches!(self.json_line, JsonLine::Template(_)) {
            self.text.len()
        } else {
            self.own_bytes()
        };
        let template = self.template().filter(|template| counts(template));
        OBJECT_OVERHEAD_BYTES + own + template.map_or(0, |template| template.document.text().len())
    }
}
