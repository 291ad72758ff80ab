//! A model of label and field selectors, which shares no code with the product's.

/// The one label that the model knows.
pub const LABEL: &str = "color";

/// A version of an object, reduced to what selectors read.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Object {
    /// `metadata.namespace`
    pub namespace: String,
    /// `metadata.name`
    pub name: String,
    /// `metadata.resourceVersion`
    pub revision: u64,
    /// `spec.nodeName`, which is empty if it is not set.
    pub node: String,
    /// The value of [`LABEL`], which may be empty.
    pub label: Option<String>,
}

/// What a term of a selector reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Attribute {
    /// [`Object::namespace`]
    Namespace,
    /// [`Object::name`]
    Name,
    /// [`Object::node`]
    Node,
    /// [`Object::label`]
    Label,
}

impl Attribute {
    fn key(self) -> &'static str {
        match self {
            Self::Namespace => "metadata.namespace",
            Self::Name => "metadata.name",
            Self::Node => "spec.nodeName",
            Self::Label => LABEL,
        }
    }

    fn of(self, object: &Object) -> Option<&str> {
        match self {
            Self::Namespace => Some(&object.namespace),
            Self::Name => Some(&object.name),
            Self::Node => Some(&object.node),
            Self::Label => object.label.as_deref(),
        }
    }
}

/// One requirement of a selector. The empty string is a value like any other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Term {
    /// `key=value`
    Equal(Attribute, &'static str),
    /// `key!=value`, which an object without the label satisfies.
    NotEqual(Attribute, &'static str),
    /// `color`
    HasLabel,
    /// `!color`
    LacksLabel,
}

impl Term {
    fn matches(self, object: &Object) -> bool {
        match self {
            Self::Equal(attribute, value) => attribute.of(object) == Some(value),
            Self::NotEqual(attribute, value) => attribute.of(object) != Some(value),
            Self::HasLabel => object.label.is_some(),
            Self::LacksLabel => object.label.is_none(),
        }
    }

    fn is_about_label(self) -> bool {
        match self {
            Self::Equal(attribute, _) | Self::NotEqual(attribute, _) => attribute == Attribute::Label,
            Self::HasLabel | Self::LacksLabel => true,
        }
    }

    fn encode(self) -> String {
        match self {
            Self::Equal(attribute, value) => format!("{}%3D{value}", attribute.key()),
            Self::NotEqual(attribute, value) => format!("{}!%3D{value}", attribute.key()),
            Self::HasLabel => LABEL.to_owned(),
            Self::LacksLabel => format!("!{LABEL}"),
        }
    }
}

/// What a request selects. The default is everything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selector {
    /// The namespace in the request's path.
    pub namespace: Option<&'static str>,
    /// An object must satisfy all of them.
    pub terms: Vec<Term>,
}

impl Selector {
    /// Returns whether the request selects `object`.
    pub fn matches(&self, object: &Object) -> bool {
        self.namespace.is_none_or(|namespace| namespace == object.namespace)
            && self.terms.iter().all(|term| term.matches(object))
    }

    /// Returns the parameters `labelSelector` and `fieldSelector`.
    pub fn query(&self) -> String {
        let (labels, fields): (Vec<Term>, Vec<Term>) = self.terms.iter().partition(|term| term.is_about_label());
        let encode = |terms: Vec<Term>| terms.into_iter().map(Term::encode).collect::<Vec<_>>().join(",");
        format!("labelSelector={}&fieldSelector={}", encode(labels), encode(fields))
    }
}

#[cfg(test)]
mod tests {
    use super::Attribute::{Label, Name, Namespace, Node};
    use super::Term::{Equal, HasLabel, LacksLabel, NotEqual};
    use super::*;

    #[test]
    fn an_empty_value_is_neither_a_wildcard_nor_a_missing_label() {
        let object = Object {
            namespace: "a".to_owned(),
            name: "x".to_owned(),
            ..Object::default()
        };
        for (terms, is_selected) in [
            (vec![Equal(Namespace, "")], false),
            (vec![Equal(Node, ""), Equal(Name, "x")], true),
            (vec![Equal(Name, "x"), NotEqual(Name, "x")], false),
            (vec![Equal(Label, "")], false),
            (vec![NotEqual(Label, ""), LacksLabel], true),
        ] {
            let selector = Selector { namespace: None, terms };
            assert_eq!(selector.matches(&object), is_selected, "{selector:?}");
        }
    }

    #[test]
    fn labels_and_fields_have_a_parameter_each() {
        let terms = vec![Equal(Namespace, ""), HasLabel, NotEqual(Label, "red")];
        let query = Selector { namespace: None, terms }.query();
        assert_eq!(query, "labelSelector=color,color!%3Dred&fieldSelector=metadata.namespace%3D");
    }
}
