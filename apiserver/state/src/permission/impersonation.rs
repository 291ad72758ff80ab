//! Authorizes impersonation, including constrained impersonation (KEP-5284).
//!
//! The modes are tried in order: the node that the caller's pod runs on, any node, a service account, another user, and
//! finally the legacy `impersonate` verb. A constrained mode needs two permissions: to perform the request while
//! impersonating (`impersonate-on:<mode>:<verb>`), and to impersonate that identity (`impersonate:<mode>`).

use std::collections::BTreeMap;
use std::time::Duration;

use kuorum_apiserver_access::auth::authorizer::{Attributes, Decision};
use kuorum_apiserver_access::auth::{AUTHENTICATED, MASTERS, UNAUTHENTICATED, User};
use kuorum_apiserver_http::status::ApiError;
use kuorum_auth::authn::service_account::{group_names, split_username};
use kuorum_auth::authz::message::forbidden;
use kuorum_go_syntax::{quote, quote_list};
use kuorum_platform::ttl_cache::TtlCache;
use kuorum_schema::features::Gate;
use kuorum_schema::messages::aggregate;
use kuorum_schema::names::{validate_dns1123_subdomain, validate_domain_prefixed_path};
use kuorum_schema::request::user::ANONYMOUS;

use crate::context::Request;

const AUTHENTICATION: &str = "authentication.k8s.io";

const NODE_PREFIX: &str = "system:node:";
const NODES_GROUP: &str = "system:nodes";
const NODE_NAME_KEY: &str = "authentication.kubernetes.io/node-name";
/// The extra key that replaces a service account's extra when it impersonates its associated node.
const ASSOCIATED_NODE_KEYS: &str = "authentication.kubernetes.io/associated-node-keys";
/// With at least this many groups or extra values, one wildcard check is tried before the individual checks.
const WILDCARD_THRESHOLD: usize = 4;
/// Maximum number of callers whose last mode is cached.
const CACHE_SIZE: usize = 10_000;
const CACHE_TTL: Duration = Duration::from_secs(600);

/// The impersonated user and, for the audit log, the mode that allowed it.
pub struct Impersonated {
    pub user: User,
    /// The verb of the constrained mode, or `None` for legacy impersonation.
    pub constraint: Option<&'static str>,
}

/// An impersonation mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    AssociatedNode,
    ArbitraryNode,
    ServiceAccount,
    UserInfo,
    Legacy,
}

const MODES: [Mode; 5] =
    [Mode::AssociatedNode, Mode::ArbitraryNode, Mode::ServiceAccount, Mode::UserInfo, Mode::Legacy];

impl Mode {
    fn name(self) -> &'static str {
        match self {
            Mode::AssociatedNode => "associated-node",
            Mode::ArbitraryNode => "arbitrary-node",
            Mode::ServiceAccount => "serviceaccount",
            Mode::UserInfo => "user-info",
            Mode::Legacy => "",
        }
    }

    /// Returns the mode's metric label.
    fn label(self) -> &'static str {
        if self == Mode::Legacy { "legacy" } else { self.name() }
    }

    /// Returns the verb that must be authorized on the impersonated identity.
    fn verb(self) -> &'static str {
        match self {
            Mode::AssociatedNode => "impersonate:associated-node",
            Mode::ArbitraryNode => "impersonate:arbitrary-node",
            Mode::ServiceAccount => "impersonate:serviceaccount",
            Mode::UserInfo => "impersonate:user-info",
            Mode::Legacy => "impersonate",
        }
    }

    /// Whether this mode can be used to impersonate `requested`.
    fn applies(self, caller: &User, requested: &User) -> bool {
        let name_only = requested.uid.is_empty() && requested.groups.is_empty() && requested.extra.is_empty();
        match self {
            Mode::AssociatedNode => {
                let is_service_account = split_username(&caller.name).is_some();
                let caller_nodes = caller.extra.get(NODE_NAME_KEY);
                let is_callers_node = |node: &str| caller_nodes.is_some_and(|nodes| *nodes == [node]);
                name_only && is_service_account && node_name(requested).is_some_and(is_callers_node)
            }
            Mode::ArbitraryNode => name_only && node_name(requested).is_some(),
            Mode::ServiceAccount => name_only && split_username(&requested.name).is_some(),
            Mode::UserInfo => node_name(requested).is_none() && split_username(&requested.name).is_none(),
            Mode::Legacy => true,
        }
    }
}

/// Returns the node name if the user is a node.
fn node_name(user: &User) -> Option<&str> {
    user.name
        .strip_prefix(NODE_PREFIX)
        .filter(|name| validate_dns1123_subdomain(name).is_empty())
}

/// Caches each caller's last successful mode. Trying it first saves the other modes' checks, and makes a denial refer
/// to the mode that the caller actually uses.
pub struct LastModes(TtlCache<String, Mode>);

impl Default for LastModes {
    fn default() -> Self {
        LastModes(TtlCache::new(CACHE_SIZE))
    }
}

impl LastModes {
    fn get(&self, caller: &User) -> Option<Mode> {
        self.0.get(&caller.name)
    }

    fn set(&self, caller: &User, mode: Mode) {
        self.0.put(caller.name.clone(), mode, CACHE_TTL);
    }
}

/// Authorizes a request's impersonation headers. Returns the impersonated user, or `None` if the request does not
/// impersonate.
pub async fn impersonate(request: &Request, last_modes: &LastModes) -> Result<Option<Impersonated>, ApiError> {
    let caller = &*request.user;
    let headers = request.credentials.impersonation();
    if headers.is_none() {
        return Ok(None);
    }

    let requested = User {
        name: headers.user(),
        uid: headers.uid(),
        groups: headers.groups(),
        extra: headers.extra(),
    };

    let has_modes = request.app.features().enabled(Gate::ConstrainedImpersonation);
    if requested.name.is_empty() {
        if requested == User::default() {
            return Ok(None);
        }

        return Err(ApiError::bad_request(if has_modes {
            format!("requested {} without impersonating a user name", format_user(&requested))
        } else {
            format!("requested {} without impersonating a user", format_references(&requested))
        }));
    }

    let last = last_modes.get(caller);
    let mut first_error = None;

    // Try the last successful mode first.
    let mut modes = MODES;
    modes.sort_by_key(|mode| Some(*mode) != last);

    for mode in modes {
        let is_enabled = mode == Mode::Legacy || has_modes;
        if !is_enabled || !mode.applies(caller, &requested) {
            continue;
        }

        match (ModeCheck { request, requested: &requested, mode }).run(has_modes).await {
            Ok(user) => {
                if last != Some(mode) {
                    last_modes.set(caller, mode);
                }
                count("apiserver_impersonation_attempts_total", mode.label(), "allowed");
                let constraint = (mode != Mode::Legacy).then(|| mode.verb());
                return Ok(Some(Impersonated { user, constraint }));
            }
            Err(error) if error.undecided().is_some() => return Err(error),
            Err(error) => {
                first_error.get_or_insert(error);
            }
        }
    }

    count("apiserver_impersonation_attempts_total", "", "denied");
    // The legacy mode always applies, so there is always an error.
    Err(first_error.unwrap_or_else(|| ApiError::internal("all impersonation modes failed")))
}

fn count(metric: &'static str, mode: &'static str, decision: &'static str) {
    metrics::counter!(metric, "mode" => mode, "decision" => decision).increment(1);
}

/// The authorization checks of one mode.
struct ModeCheck<'a> {
    request: &'a Request,
    requested: &'a User,
    mode: Mode,
}

impl ModeCheck<'_> {
    /// Without constrained impersonation, kube-apiserver checks the UID last.
    async fn run(&self, checks_uid_first: bool) -> Result<User, ApiError> {
        // Mask the node and pod names, so that the decision is the same for every associated node.
        let caller = &*self.request.user;
        let info = self.request.info();
        let masked;
        let caller = if self.mode == Mode::AssociatedNode {
            let keys = caller.extra.keys().cloned().collect();
            masked = User {
                extra: [(ASSOCIATED_NODE_KEYS.to_owned(), keys)].into(),
                ..caller.clone()
            };
            &masked
        } else {
            caller
        };

        if self.mode != Mode::Legacy {
            let verb = format!("impersonate-on:{}:{}", self.mode.name(), info.verb);
            self.authorize(&Attributes { verb: &verb, ..info.attributes(caller) }).await?;
        }

        let mut user = self.requested.clone();
        self.check_name(caller, &mut user).await?;
        let attributes_for = |resource| Attributes::for_resource(caller, self.mode.verb(), AUTHENTICATION, resource);
        let uid = Attributes {
            version: "v1",
            name: &self.requested.uid,
            ..attributes_for("uids")
        };
        if !uid.name.is_empty() && checks_uid_first {
            self.authorize(&uid).await?;
        }

        self.check_groups(caller).await?;
        self.check_extra(Attributes { version: "v1", ..attributes_for("userextras") })
            .await?;
        if !uid.name.is_empty() && !checks_uid_first {
            self.authorize(&uid).await?;
        }

        let group = match user.name.as_str() {
            ANONYMOUS => UNAUTHENTICATED,
            _ if user.is_in(UNAUTHENTICATED) => return Ok(user),
            _ => AUTHENTICATED,
        };
        if !user.is_in(group) {
            user.groups.push(group.to_owned());
        }
        Ok(user)
    }

    /// Returns the API group of the `users`, `groups` and `serviceaccounts` resources in this mode.
    fn group(&self) -> &'static str {
        if self.mode == Mode::Legacy { "" } else { AUTHENTICATION }
    }

    async fn check_name(&self, caller: &User, user: &mut User) -> Result<(), ApiError> {
        let attributes_for = |resource| Attributes {
            version: "v1",
            ..Attributes::for_resource(caller, self.mode.verb(), self.group(), resource)
        };

        if let Some((namespace, name)) = split_username(&self.requested.name) {
            if self.requested.groups.is_empty() {
                user.groups = group_names(namespace);
            }
            return self
                .authorize(&Attributes { namespace, name, ..attributes_for("serviceaccounts") })
                .await;
        }

        match node_name(self.requested) {
            Some(node) if self.mode != Mode::Legacy => {
                user.groups = vec![NODES_GROUP.to_owned()];
                let name = if self.mode == Mode::AssociatedNode { "*" } else { node };
                self.authorize(&Attributes { name, ..attributes_for("nodes") }).await
            }
            _ => {
                self.authorize(&Attributes { name: &self.requested.name, ..attributes_for("users") })
                    .await
            }
        }
    }

    async fn check_groups(&self, caller: &User) -> Result<(), ApiError> {
        let groups = &self.requested.groups;
        let base = Attributes {
            version: "v1",
            ..Attributes::for_resource(caller, self.mode.verb(), self.group(), "groups")
        };

        if self.mode != Mode::Legacy {
            if groups.iter().any(String::is_empty) {
                return Err(forbidden_error(&base, "impersonating the empty string group is not allowed"));
            }
            if groups.iter().any(|g| g == MASTERS) {
                let base = Attributes { name: MASTERS, ..base };
                return Err(forbidden_error(&base, "impersonating the system:masters group is not allowed"));
            }
            if groups.len() >= WILDCARD_THRESHOLD && self.authorize(&Attributes { name: "*", ..base }).await.is_ok() {
                return Ok(());
            }
        }

        for name in groups {
            self.authorize(&Attributes { name, ..base }).await?;
        }
        Ok(())
    }

    async fn check_extra(&self, base: Attributes<'_>) -> Result<(), ApiError> {
        let extra = &self.requested.extra;
        if self.mode != Mode::Legacy {
            if let Some(message) = validate_extra(extra) {
                return Err(forbidden_error(&base, &message));
            }

            let many =
                extra.len() >= WILDCARD_THRESHOLD || extra.values().map(Vec::len).sum::<usize>() >= WILDCARD_THRESHOLD;
            let wildcard = Attributes { subresource: "*", name: "*", ..base };
            if many && self.authorize(&wildcard).await.is_ok() {
                return Ok(());
            }
        }

        for (key, values) in extra {
            for name in values {
                self.authorize(&Attributes { subresource: key, name, ..base }).await?;
            }
        }
        Ok(())
    }

    async fn authorize(&self, attributes: &Attributes<'_>) -> Result<(), ApiError> {
        let decision = self.request.authorize(attributes).await?;
        let label = if matches!(decision, Decision::Allow(_)) {
            "allowed"
        } else {
            "denied"
        };
        count("apiserver_impersonation_authorization_attempts_total", self.mode.label(), label);

        let denial = match decision {
            Decision::Allow(_) => return Ok(()),
            Decision::Deny(denial) | Decision::NoOpinion(denial) => denial,
        };
        let message = match (denial.error, denial.reason.as_str()) {
            (Some(error), "") => error,
            (Some(error), reason) => format!("{error}: {reason}"),
            (None, reason) => reason.to_owned(),
        };
        Err(forbidden_error(attributes, &message))
    }
}

fn forbidden_error(attributes: &Attributes<'_>, message: &str) -> ApiError {
    let text = forbidden(attributes, message);
    let (group, resource) = if attributes.is_resource {
        (attributes.group, attributes.resource)
    } else {
        ("", "")
    };
    ApiError::forbidden(group, resource, attributes.name, text)
}

/// Validates user extra for the constrained modes and returns the first error.
fn validate_extra(extra: &BTreeMap<String, Vec<String>>) -> Option<String> {
    for (key, values) in extra {
        if key.is_empty() {
            return Some("impersonating the empty string key in extra is not allowed".to_owned());
        }
        if let Some(message) = validate_domain_prefixed_key(key) {
            return Some(format!("impersonating an invalid key in extra is not allowed: {message}"));
        }

        if *key != key.to_lowercase() {
            return Some(format!("impersonating a non-lowercase key in extra is not allowed: {}", quote(key)));
        }
        if values.is_empty() {
            return Some("impersonating empty values in extra is not allowed".to_owned());
        }
        if values.iter().any(String::is_empty) {
            return Some("impersonating the empty string value in extra is not allowed".to_owned());
        }
    }
    None
}

/// Checks that a key has the form `domain/path`, and returns the error if not.
fn validate_domain_prefixed_key(key: &str) -> Option<String> {
    let describe = |(part, message): (&str, String)| format!("extra.key: Invalid value: {}: {message}", quote(part));
    let errors: Vec<String> = validate_domain_prefixed_path(key).into_iter().map(describe).collect();
    (!errors.is_empty()).then(|| aggregate(&errors))
}

/// Formats what is requested besides a name as Go's `%v` does a list of `ObjectReference`s.
fn format_references(user: &User) -> String {
    let groups = user.groups.iter().map(|group| format!("{{Group  {group}    }}"));
    let reference = |kind: &str, name: &str, key: &str| format!("{{{kind}  {name}  {AUTHENTICATION}/v1  {key}}}");
    let extra = user
        .extra
        .iter()
        .flat_map(|(key, values)| values.iter().map(move |value| reference("UserExtra", value, key)));
    let uid = (!user.uid.is_empty()).then(|| reference("UID", &user.uid, ""));
    format!("[{}]", groups.chain(extra).chain(uid).collect::<Vec<_>>().join(" "))
}

/// Formats a user as Go's `%#v` does.
fn format_user(user: &User) -> String {
    let list = |texts: &[String]| match texts {
        [] => "[]string(nil)".to_owned(),
        texts => {
            let texts = quote_list(texts);
            format!("[]string{{{}}}", texts.trim_matches(['[', ']']).replace("\" \"", "\", \""))
        }
    };
    let extra = if user.extra.is_empty() {
        "map[string][]string(nil)".to_owned()
    } else {
        let entries: Vec<String> = user.extra.iter().map(|(k, v)| format!("{}:{}", quote(k), list(v))).collect();
        format!("map[string][]string{{{}}}", entries.join(", "))
    };

    let name = quote(&user.name);
    let uid = quote(&user.uid);
    let groups = list(&user.groups);
    format!("&user.DefaultInfo{{Name:{name}, UID:{uid}, Groups:{groups}, Extra:{extra}}}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(name: &str) -> User {
        User { name: name.to_owned(), ..User::default() }
    }

    #[test]
    fn each_mode_applies_to_its_users() {
        let pod = User {
            extra: [(NODE_NAME_KEY.to_owned(), vec!["n1".to_owned()])].into(),
            ..user("system:serviceaccount:a:b")
        };
        let node_like = User { extra: pod.extra.clone(), ..user("mallory") };
        let grouped = User { groups: vec!["g".to_owned()], ..user("system:node:n1") };

        for (caller, requested, modes) in [
            (&pod, user("system:node:n1"), &[Mode::AssociatedNode, Mode::ArbitraryNode, Mode::Legacy][..]),
            (&pod, user("system:node:n2"), &[Mode::ArbitraryNode, Mode::Legacy]),
            (&node_like, user("system:node:n1"), &[Mode::ArbitraryNode, Mode::Legacy]),
            (&pod, grouped, &[Mode::Legacy]),
            (&pod, user("system:node:N_1"), &[Mode::UserInfo, Mode::Legacy]),
            (&pod, user("system:serviceaccount:x:y"), &[Mode::ServiceAccount, Mode::Legacy]),
            (&pod, user("system:serviceaccount:bad"), &[Mode::UserInfo, Mode::Legacy]),
            (&pod, user("bob"), &[Mode::UserInfo, Mode::Legacy]),
        ] {
            let applicable: Vec<Mode> = MODES.into_iter().filter(|m| m.applies(caller, &requested)).collect();
            assert_eq!(applicable, modes, "{} as {}", caller.name, requested.name);
        }
    }

    #[test]
    fn users_are_formatted_as_in_go() {
        let requested = User {
            groups: vec!["g1".to_owned(), "g 2".to_owned()],
            extra: [("scopes".to_owned(), vec!["view".to_owned()])].into(),
            ..User::default()
        };
        assert_eq!(
            format_user(&requested),
            r#"&user.DefaultInfo{Name:"", UID:"", Groups:[]string{"g1", "g 2"}, Extra:map[string][]string{"scopes":[]string{"view"}}}"#
        );
        assert_eq!(
            format_references(&requested),
            "[{Group  g1    } {Group  g 2    } {UserExtra  view  authentication.k8s.io/v1  scopes}]"
        );
        assert_eq!(
            format_user(&User { uid: "u-1".to_owned(), ..User::default() }),
            r#"&user.DefaultInfo{Name:"", UID:"u-1", Groups:[]string(nil), Extra:map[string][]string(nil)}"#
        );
    }

    #[test]
    fn constrained_modes_validate_extra() {
        let extra = |key: &str, value: &str| [(key.to_owned(), vec![value.to_owned()])].into();
        assert_eq!(validate_extra(&extra("ex.io/key", "v")), None);
        assert!(
            validate_extra(&extra("ex.io/a@b", "v"))
                .unwrap()
                .contains(r#"Invalid value: "a@b": Invalid path ("#)
        );

        for (key, value) in
            [("", "v"), ("scopes", "v"), ("ex.io/", "v"), ("Ex.io/key", "v"), ("ex.io/Key", "v"), ("ex.io/key", "")]
        {
            assert!(validate_extra(&extra(key, value)).is_some(), "{key}={value}");
        }
    }
}
