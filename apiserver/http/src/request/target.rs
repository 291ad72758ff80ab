//! The target of a request's path. Every stage reads the same [`Target`], so authorization and serving cannot disagree.

use std::borrow::Cow;

use kuorum_schema::names::validate_path_segment_name;
use kuorum_schema::selector::FieldSelector;

use super::query::Query;

/// The part of a path after the resource: `[<name>[/<subresource>[/<rest>]]]`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Target<'a> {
    /// A non-resource URL: discovery, health, metrics.
    #[default]
    NonResource,
    Collection(Selectors<'a>),
    Object(Segment<'a>),
    Subresource {
        name: Segment<'a>,
        subresource: Segment<'a>,
        /// The path after the subresource, as in `proxy/<rest>`.
        rest: &'a str,
    },
    /// A resource path with a missing segment, such as `pods//log`. It is neither served nor proxied. The segments are
    /// kept because kube-apiserver authorizes and audits such a request before it responds with an error.
    Malformed {
        name: &'a str,
        subresource: &'a str,
    },
}

/// A path segment that is not empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Segment<'a>(&'a str);

impl<'a> Segment<'a> {
    pub fn new(text: &'a str) -> Option<Self> {
        (!text.is_empty()).then_some(Segment(text))
    }

    pub fn as_str(self) -> &'a str {
        self.0
    }
}

/// The selectors that narrow a request for a collection, as authorizers see them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selectors<'a> {
    pub fields: Cow<'a, str>,
    pub labels: Cow<'a, str>,
    /// Set when a list or watch selects `metadata.name=<name>`: rules with `resourceNames` then apply to it.
    name: Option<String>,
}

impl<'a> Selectors<'a> {
    /// The selectors of a deletecollection, which never counts as a request for one name.
    pub(super) fn for_delete(query: &Query<'a>) -> Self {
        Selectors {
            fields: query.value("fieldSelector"),
            labels: query.value("labelSelector"),
            name: None,
        }
    }

    /// The selectors of a list or watch.
    pub(super) fn for_read(query: &Query<'a>) -> Self {
        let selectors = Selectors::for_delete(query);
        Selectors { name: selected_name(&selectors.fields), ..selectors }
    }
}

fn selected_name(fields: &str) -> Option<String> {
    if !fields.contains("metadata.name") {
        return None;
    }
    let selector = FieldSelector::parse(fields).ok()?;
    let name = selector.requires_exact_match("metadata.name")?;
    (!name.is_empty() && validate_path_segment_name(name).is_empty()).then(|| name.to_owned())
}

impl<'a> Target<'a> {
    /// The target of the segments after the resource; `selectors` is called for a collection.
    pub(super) fn new(
        name: &'a str,
        subresource: &'a str,
        rest: &'a str,
        selectors: impl FnOnce() -> Selectors<'a>,
    ) -> Self {
        match (Segment::new(name), Segment::new(subresource), rest) {
            (None, None, "") => Target::Collection(selectors()),
            (Some(name), None, "") => Target::Object(name),
            (Some(name), Some(subresource), rest) => Target::Subresource { name, subresource, rest },
            _ => Target::Malformed { name, subresource },
        }
    }

    /// The name in the path or in the field selector; empty without one.
    #[inline]
    pub fn name(&self) -> &str {
        match self {
            Target::NonResource => "",
            Target::Collection(selectors) => selectors.name.as_deref().unwrap_or_default(),
            Target::Object(name) | Target::Subresource { name, .. } => name.as_str(),
            Target::Malformed { name, .. } => name,
        }
    }

    /// Empty without a subresource.
    #[inline]
    pub fn subresource(&self) -> &'a str {
        match self {
            Target::Subresource { subresource, .. } => subresource.as_str(),
            Target::Malformed { subresource, .. } => subresource,
            _ => "",
        }
    }
}
