//! The compiled properties of an object's schema, by name.

/// Sorted by name. Most objects have few properties, and a `BTreeMap` would take room for eleven.
pub struct Properties<T>(Box<[(String, T)]>);

impl<T> Properties<T> {
    pub fn get(&self, name: &str) -> Option<&T> {
        let index = self.0.binary_search_by(|(candidate, _)| candidate.as_str().cmp(name)).ok()?;
        let (_, property) = &self.0[index];
        Some(property)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<T> Default for Properties<T> {
    fn default() -> Self {
        Properties(Box::default())
    }
}

impl<T> FromIterator<(String, T)> for Properties<T> {
    fn from_iter<I: IntoIterator<Item = (String, T)>>(properties: I) -> Self {
        let mut properties: Box<[(String, T)]> = properties.into_iter().collect();
        properties.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
        Properties(properties)
    }
}
