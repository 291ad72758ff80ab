//! The authorization checks that admission expressions make through the `authorizer` variable, and their decisions.

/// The attributes of an authorization check that an expression builds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuthorizationCheck {
    /// The namespace and name of the service account to check, or `None` for the requesting user.
    pub service_account: Option<(String, String)>,
    pub verb: String,
    /// Set for a non-resource check.
    pub path: Option<String>,
    /// Set for `authorizer.requestResource`: unset attributes below default to those of the request.
    pub inherits_request: bool,
    pub group: Option<String>,
    pub resource: Option<String>,
    pub subresource: Option<String>,
    pub namespace: Option<String>,
    pub name: Option<String>,
    pub field_selector: Option<String>,
    pub label_selector: Option<String>,
}

/// The authorizer's decision for a check.
#[derive(Clone, Debug, Default)]
pub struct Decision {
    pub allowed: bool,
    pub reason: String,
    pub error: Option<String>,
}

impl AuthorizationCheck {
    /// Returns the total size of the attributes that the expression has set.
    pub(crate) fn bytes(&self) -> usize {
        let AuthorizationCheck {
            path,
            group,
            resource,
            subresource,
            namespace,
            name,
            field_selector,
            label_selector,
            ..
        } = self;
        let texts = [path, group, resource, subresource, namespace, name, field_selector, label_selector];
        texts.into_iter().flatten().map(String::len).sum()
    }

    pub(crate) fn request_resource(&self) -> Self {
        AuthorizationCheck { inherits_request: true, ..self.clone() }
    }
}
