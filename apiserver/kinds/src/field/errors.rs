//! A bounded list of validation errors.

use std::ops::{Deref, DerefMut};

use kuorum_schema::messages;

use super::{ErrorKind, FieldError};

/// Validation errors in the order in which they were found. Upstream: `field.ErrorList`.
///
/// Once the list reaches the limits in [`messages`], it gets a final "Too many" error and drops all later ones. The
/// first error is always kept, so an invalid object never looks valid.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Errors {
    listed: Vec<FieldError>,
    bytes: usize,
    truncated: bool,
    /// Failures that are only warnings, because they concern an unchanged value. They are not part of the list.
    pub ratcheted: Option<Box<Errors>>,
}

impl Errors {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn push(&mut self, error: FieldError) {
        if self.truncated {
            return;
        }
        self.truncated = messages::is_full(self.listed.len(), self.bytes);
        self.bytes += error.field.len() + error.message.len();
        let omitted = || FieldError::with_summary(ErrorKind::TooMany, "", "Too many", &messages::omitted());
        self.listed.push(if self.truncated { omitted() } else { error });
    }

    /// Moves the errors of `other` to the end of this list.
    pub fn append(&mut self, other: &mut Errors) {
        self.extend(std::mem::take(other));
    }

    /// Removes the errors that `keep` rejects. A truncated list keeps its last error, which stands for the dropped
    /// ones.
    pub fn retain(&mut self, keep: impl FnMut(&FieldError) -> bool) {
        let omitted = self.listed.pop_if(|_| self.truncated);
        self.listed.retain(keep);
        self.listed.extend(omitted);
    }

    pub fn clear(&mut self) {
        *self = Errors::new();
    }

    /// Returns whether further errors are dropped. A loop that renders a large value per error must check this and
    /// stop, to avoid quadratic work.
    pub fn is_full(&self) -> bool {
        self.truncated
    }
}

/// Stops consuming the iterator when the list is full.
impl Extend<FieldError> for Errors {
    fn extend<I: IntoIterator<Item = FieldError>>(&mut self, errors: I) {
        let mut errors = errors.into_iter();
        while !self.truncated
            && let Some(error) = errors.next()
        {
            self.push(error);
        }
    }
}

impl FromIterator<FieldError> for Errors {
    fn from_iter<I: IntoIterator<Item = FieldError>>(iter: I) -> Self {
        let mut errors = Errors::new();
        errors.extend(iter);
        errors
    }
}

impl From<FieldError> for Errors {
    fn from(error: FieldError) -> Self {
        Errors::from_iter([error])
    }
}

impl IntoIterator for Errors {
    type Item = FieldError;
    type IntoIter = std::vec::IntoIter<FieldError>;

    fn into_iter(self) -> Self::IntoIter {
        self.listed.into_iter()
    }
}

impl Deref for Errors {
    type Target = [FieldError];

    fn deref(&self) -> &[FieldError] {
        &self.listed
    }
}

impl DerefMut for Errors {
    fn deref_mut(&mut self) -> &mut [FieldError] {
        &mut self.listed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unbounded_input_is_truncated_at_the_limit() {
        let errors: Errors = std::iter::repeat(FieldError::required("a", "")).collect();
        assert_eq!(errors.len(), messages::LISTED_MAX + 1);
        assert_eq!(
            errors[messages::LISTED_MAX].message,
            "Too many: further errors are omitted: the limit is 1000 errors or 1048576 bytes"
        );
    }

    #[test]
    fn filtering_a_truncated_list_does_not_make_it_valid() {
        let mut errors: Errors = std::iter::repeat(FieldError::required("a", "")).collect();
        errors.retain(|_| false);
        assert_eq!(errors.iter().map(|error| error.kind).collect::<Vec<_>>(), [ErrorKind::TooMany]);
    }

    #[test]
    fn oversized_first_error_is_kept() {
        let large = FieldError::required("x".repeat(2 * messages::LISTED_BYTES_MAX), "");
        assert!(!Errors::from(large.clone()).is_full());
        let errors: Errors = std::iter::repeat(large.clone()).collect();
        assert_eq!((errors.len(), &errors[0], errors[1].kind), (2, &large, ErrorKind::TooMany));
    }
}
