//! Formats the Forbidden message exactly as kube-apiserver does.

use std::fmt::Write;

use kuorum_go_syntax::{escape_html, quote};
use kuorum_schema::request::Attributes;

/// Returns the text that follows `… is forbidden: `. Upstream: `forbiddenMessage`.
pub fn forbidden(attributes: &Attributes<'_>, reason: &str) -> String {
    let Attributes {
        user, verb, group, resource, subresource, namespace, path, ..
    } = attributes;
    let mut text = format!("User {} cannot {verb} ", quote(&user.name));

    // Writing to a string cannot fail.
    let _ = if attributes.is_resource {
        let combined = if subresource.is_empty() {
            (*resource).to_owned()
        } else {
            format!("{resource}/{subresource}")
        };
        let _ = write!(text, "resource {} in API group {} ", quote(&combined), quote(group));
        if namespace.is_empty() {
            write!(text, "at the cluster scope")
        } else {
            write!(text, "in the namespace {}", quote(namespace))
        }
    } else {
        write!(text, "path {}", quote(path))
    };

    let mut text = escape_html(&text);
    if !reason.is_empty() {
        text.push_str(": ");
        text.push_str(reason);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::request::user::User;

    #[test]
    fn the_message_names_verb_resource_and_scope() {
        let user = User {
            name: "system:serviceaccount:default:read-only-user".into(),
            ..User::default()
        };
        let pods = Attributes::for_resource(&user, "get", "", "pods");
        assert_eq!(
            forbidden(&Attributes { namespace: "kube-system", name: "x", ..pods }, ""),
            r#"User "system:serviceaccount:default:read-only-user" cannot get resource "pods" in API group "" in the namespace "kube-system""#
        );

        let user = User { name: "<a\"\n".into(), ..User::default() };
        let scale = Attributes::for_resource(&user, "update", "apps", "deployments");
        assert_eq!(
            forbidden(&Attributes { subresource: "scale", ..scale }, "because"),
            r#"User "&lt;a\"\n" cannot update resource "deployments/scale" in API group "apps" at the cluster scope: because"#
        );
        assert_eq!(
            forbidden(&Attributes::for_path(&User::anonymous(), "get", "/metrics"), ""),
            r#"User "system:anonymous" cannot get path "/metrics""#
        );
    }
}
