//! Parses the AuthorizationConfiguration of `--authorization-config` and builds the authorizer chain.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kuorum_outbound::{Client, Kubeconfig, KubeconfigError, TrustError};
use kuorum_platform::backoff::RetryPolicy;
use kuorum_schema::configuration;
use kuorum_schema::features::Features;
use kuorum_schema::request::user::User;
use kuorum_schema::time::parse_duration;
use serde::Deserialize;

use super::abac::{Abac, AbacError};
use super::builtin::{AlwaysAllow, AlwaysDeny, Masters};
use super::chain::Chain;
use super::decision::{Authorizer, RuleList};
use super::instrumented::InstrumentedAuthorizer;
use super::node::{Graph, NodeAuthorizer};
use super::policy::{BootstrapPolicyError, node_rules};
use super::rbac::Rbac;
use super::webhook::{FailurePolicy, Settings, Webhook};
use super::{Attributes, MaybeDecision};

const API_GROUP: &str = "apiserver.config.k8s.io/";
const API_VERSIONS: [&str; 3] = ["v1", "v1beta1", "v1alpha1"];
/// The maximum webhook timeout.
const TIMEOUT_MAX: Duration = Duration::from_secs(30);
const CONDITIONS_MAX: usize = 64;

/// A failure to build the authorizers.
#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    #[error("cannot read {}: {source}", path.display())]
    Unreadable { path: PathBuf, source: std::io::Error },
    /// The file's validation errors.
    #[error("{}: {}", path.display(), errors.join("; "))]
    Invalid { path: PathBuf, errors: Vec<String> },
    #[error(transparent)]
    Kubeconfig(#[from] KubeconfigError),
    #[error(transparent)]
    Trust(#[from] TrustError),
    #[error(transparent)]
    Abac(#[from] AbacError),
    #[error(transparent)]
    Policy(#[from] BootstrapPolicyError),
}

/// One configured authorizer.
#[derive(Clone, Debug)]
pub enum Mode {
    AlwaysAllow,
    AlwaysDeny,
    Node,
    Rbac,
    /// Holds the path of the policy file.
    Abac(PathBuf),
    Webhook(Box<WebhookMode>),
}

/// The configuration of a webhook authorizer.
#[derive(Clone, Debug)]
pub struct WebhookMode {
    /// The authorizer's name in metrics and reasons.
    pub name: String,
    pub kubeconfig: PathBuf,
    pub settings: Settings,
    pub conditions: Vec<String>,
}

impl Mode {
    /// Returns the name used in configuration files and flags.
    pub fn name(&self) -> &'static str {
        match self {
            Mode::AlwaysAllow => "AlwaysAllow",
            Mode::AlwaysDeny => "AlwaysDeny",
            Mode::Node => "Node",
            Mode::Rbac => "RBAC",
            Mode::Abac(_) => "ABAC",
            Mode::Webhook(_) => "Webhook",
        }
    }
}

/// The state that authorizers share with the cache observers that update it.
#[derive(Clone, Default)]
pub struct AuthorizerState {
    pub rbac: Arc<Rbac>,
    pub graph: Arc<Graph>,
    /// Unset until the cluster's release is known, which is after the chain is built.
    pub features: Arc<OnceLock<Features>>,
}

/// Builds the chain for `modes`, preceded by the `system:masters` authorizer.
pub fn chain(modes: &[Mode], shared: &AuthorizerState) -> Result<Chain, SetupError> {
    let mut chain = Chain::new(shared.features.clone());
    chain.push("kubernetes.io/system-privileged-group".to_owned(), Box::new(Masters));
    for mode in modes {
        let authorizer: Box<dyn Authorizer> = match mode {
            Mode::AlwaysAllow => Box::new(AlwaysAllow),
            Mode::AlwaysDeny => Box::new(AlwaysDeny),
            Mode::Node => Box::new(NodeAuthorizer::new(shared.graph.clone(), shared.features.clone(), node_rules()?)),
            Mode::Rbac => Box::new(SharedRbac(shared.rbac.clone())),
            Mode::Abac(path) => Box::new(Abac::load(path)?),
            Mode::Webhook(webhook) => {
                let client = Client::from_kubeconfig(&Kubeconfig::load(&webhook.kubeconfig)?)?;
                let compiled = webhook
                    .conditions
                    .iter()
                    .map(|c| Webhook::compile_condition(c))
                    .collect::<Result<_, _>>();
                let conditions = compiled.map_err(|e| SetupError::Invalid {
                    path: webhook.kubeconfig.clone(),
                    errors: vec![e.to_string()],
                })?;
                Box::new(Webhook::new(webhook.name.clone(), client, webhook.settings, conditions))
            }
        };

        let name = match mode {
            Mode::Webhook(webhook) => webhook.name.clone(),
            other => other.name().to_lowercase(),
        };
        let instrumented = InstrumentedAuthorizer::new(authorizer, mode.name(), &name);
        chain.push(name, Box::new(instrumented));
    }
    Ok(chain)
}

/// An authorizer over the RBAC index, which is shared by chains, escalation checks and cache observers.
struct SharedRbac(Arc<Rbac>);

impl Authorizer for SharedRbac {
    fn authorize<'a>(&'a self, attributes: &'a Attributes<'a>) -> MaybeDecision<'a> {
        self.0.authorize(attributes)
    }

    fn rules(&self, user: &User, namespace: &str, list: &mut RuleList) {
        self.0.rules(user, namespace, list);
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct AuthorizationConfiguration {
    api_version: String,
    kind: String,
    authorizers: Vec<AuthorizerConfiguration>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct AuthorizerConfiguration {
    r#type: String,
    name: String,
    webhook: Option<WebhookConfiguration>,
}

/// The `webhook` section of an authorizer. As in Go, a zero value selects the default.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct WebhookConfiguration {
    #[serde(rename = "authorizedTTL")]
    authorized_ttl: Option<String>,
    cache_authorized_requests: Option<bool>,
    #[serde(rename = "unauthorizedTTL")]
    unauthorized_ttl: Option<String>,
    cache_unauthorized_requests: Option<bool>,
    timeout: String,
    subject_access_review_version: String,
    match_condition_subject_access_review_version: String,
    failure_policy: String,
    connection_info: Connection,
    match_conditions: Vec<Condition>,
    conditions_review: Option<kuorum_schema::Value>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Connection {
    r#type: String,
    kube_config_file: Option<PathBuf>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Condition {
    expression: String,
}

/// Loads a configuration file and returns its modes. `policy_file` is the ABAC policy file.
pub fn load(path: &Path, policy_file: Option<&Path>) -> Result<Vec<Mode>, SetupError> {
    let text = std::fs::read(path).map_err(|source| SetupError::Unreadable { path: path.to_owned(), source })?;
    parse(&text, policy_file).map_err(|errors| SetupError::Invalid { path: path.to_owned(), errors })
}

/// Like [`load`], for YAML or JSON text.
pub fn parse(text: &[u8], policy_file: Option<&Path>) -> Result<Vec<Mode>, Vec<String>> {
    let one = |message: String| vec![message];
    let file = configuration::File::parse(text).map_err(|e| one(e.to_string()))?;
    let file: AuthorizationConfiguration = file.decode_strictly().map_err(|e| one(e.to_string()))?;
    let version = file
        .api_version
        .strip_prefix(API_GROUP)
        .filter(|version| API_VERSIONS.contains(version));
    if version.is_none() || file.kind != "AuthorizationConfiguration" {
        let kind = &file.kind;
        let version = &file.api_version;
        return Err(one(format!("no kind {kind:?} is registered for version {version:?}")));
    }

    if file.authorizers.is_empty() {
        return Err(one("authorizers: Required value: at least one authorization mode must be defined".to_owned()));
    }

    let mut errors = Vec::new();
    let mut types = BTreeSet::new();
    let mut names = BTreeSet::new();
    let mut modes = Vec::new();

    for (i, entry) in file.authorizers.iter().enumerate() {
        let field_path = format!("authorizers[{i}]");
        if entry.r#type != "Webhook" && !types.insert(&entry.r#type) {
            errors.push(format!("{field_path}.type: Duplicate value: {:?}", entry.r#type));
        }

        if entry.name.is_empty() {
            errors.push(format!("{field_path}.name: Required value"));
        } else if !names.insert(&entry.name) {
            errors.push(format!("{field_path}.name: Duplicate value: {:?}", entry.name));
        }

        if !entry.name.is_empty() {
            for message in kuorum_schema::names::validate_dns1123_subdomain(&entry.name) {
                errors.push(format!(
                    "{field_path}.name: Invalid value: {:?}: authorizer name is invalid: {message}",
                    entry.name
                ));
            }
        }

        if entry.webhook.is_some() && entry.r#type != "Webhook" {
            errors.push(format!(
                "{field_path}.webhook: Invalid value: \"non-null\": may only be specified when type=Webhook"
            ));
        }

        match parse_mode(entry, &field_path, policy_file) {
            Ok(mode) => modes.push(mode),
            Err(mut message) => errors.append(&mut message),
        }
    }
    if !errors.is_empty() {
        return Err(errors);
    }

    // As upstream, the names of the built-in authorizers are compared only in a file that is otherwise valid.
    for (i, (entry, mode)) in file.authorizers.iter().zip(&modes).enumerate() {
        let expected = mode.name().to_lowercase();
        if !matches!(mode, Mode::Webhook(_)) && entry.name != expected {
            errors.push(format!("authorizers[{i}].name: Invalid value: {:?}: must be {expected:?}", entry.name));
        }
    }
    if errors.is_empty() { Ok(modes) } else { Err(errors) }
}

fn parse_mode(
    entry: &AuthorizerConfiguration,
    field_path: &str,
    policy_file: Option<&Path>,
) -> Result<Mode, Vec<String>> {
    Ok(match entry.r#type.as_str() {
        "" => return Err(vec![format!("{field_path}.type: Required value")]),
        "AlwaysAllow" => Mode::AlwaysAllow,
        "AlwaysDeny" => Mode::AlwaysDeny,
        "Node" => Mode::Node,
        "RBAC" => Mode::Rbac,
        "ABAC" => match policy_file {
            Some(path) => Mode::Abac(path.to_owned()),
            None => return Err(vec![format!("{field_path}: authorizer type ABAC needs --authorization-policy-file")]),
        },
        "Webhook" => match &entry.webhook {
            Some(hook) => Mode::Webhook(Box::new(parse_webhook(hook, &entry.name, &format!("{field_path}.webhook"))?)),
            None => return Err(vec![format!("{field_path}.webhook: Required value: required when type=Webhook")]),
        },
        other => {
            let supported = "\"ABAC\", \"AlwaysAllow\", \"AlwaysDeny\", \"Node\", \"RBAC\", \"Webhook\"";
            return Err(vec![format!(
                "{field_path}.type: Unsupported value: {other:?}: supported values: {supported}"
            )]);
        }
    })
}

fn parse_webhook(hook: &WebhookConfiguration, name: &str, field_path: &str) -> Result<WebhookMode, Vec<String>> {
    let mut errors = Vec::new();
    let mut time = |field: &str, text: &str| match parse_duration(text) {
        _ if text.is_empty() => {
            errors.push(format!("{field_path}.{field}: Required value"));
            Duration::ZERO
        }
        Ok(Duration::ZERO) => {
            errors.push(format!("{field_path}.{field}: Invalid value: {text:?}: must be > 0s"));
            Duration::ZERO
        }
        Ok(time) => time,
        Err(message) => {
            errors.push(format!("{field_path}.{field}: Invalid value: {text:?}: {message}"));
            Duration::ZERO
        }
    };

    let timeout = time("timeout", &hook.timeout);
    let or = |text: &Option<String>, default: &str| match text.as_deref() {
        Some(text) if parse_duration(text) != Ok(Duration::ZERO) => text.to_owned(),
        _ => default.to_owned(),
    };

    let authorized_ttl = time("authorizedTTL", &or(&hook.authorized_ttl, "5m"));
    let unauthorized_ttl = time("unauthorizedTTL", &or(&hook.unauthorized_ttl, "30s"));
    if timeout > TIMEOUT_MAX {
        errors.push(format!("{field_path}.timeout: Invalid value: {:?}: must be <= 30s", hook.timeout));
    }

    let version =
        one_of(field_path, "subjectAccessReviewVersion", &hook.subject_access_review_version, &["v1", "v1beta1"]);
    let version = version.map_err(|message| errors.push(message)).unwrap_or("v1");
    let given = &hook.match_condition_subject_access_review_version;
    if !given.is_empty() || !hook.match_conditions.is_empty() {
        errors.extend(one_of(field_path, "matchConditionSubjectAccessReviewVersion", given, &["v1"]).err());
    }

    let policy = one_of(field_path, "failurePolicy", &hook.failure_policy, &["NoOpinion", "Deny"]);
    let policy = policy.map_err(|message| errors.push(message)).unwrap_or("Deny");
    let connection = one_of(field_path, "connectionInfo.type", &hook.connection_info.r#type, &["KubeConfigFile"]);
    errors.extend(connection.err());

    let kubeconfig = hook.connection_info.kube_config_file.clone();
    if kubeconfig.as_ref().is_none_or(|path| !path.is_absolute()) {
        errors.push(format!("{field_path}.connectionInfo.kubeConfigFile: Required value: must be an absolute path"));
    }
    if hook.conditions_review.is_some() {
        let cause = "it needs the gate ConditionalAuthorization, which kuorum does not implement";
        errors.push(format!("{field_path}.conditionsReview: Forbidden: {cause}"));
    }
    if hook.match_conditions.len() > CONDITIONS_MAX {
        errors.push(format!("{field_path}.matchConditions: Too many: must have at most {CONDITIONS_MAX} items"));
    }

    let conditions: Vec<String> = hook.match_conditions.iter().map(|c| c.expression.trim().to_owned()).collect();
    for (i, condition) in conditions.iter().enumerate() {
        let field_path = format!("{field_path}.matchConditions[{i}].expression");
        if condition.is_empty() {
            errors.push(format!("{field_path}: Required value"));
        } else if conditions[..i].contains(condition) {
            errors.push(format!("{field_path}: Duplicate value: {condition:?}"));
        } else if let Err(error) = Webhook::compile_condition(condition) {
            errors.push(format!("{field_path}: Invalid value: {condition:?}: {error}"));
        }
    }

    if !errors.is_empty() {
        return Err(errors);
    }

    let ttl = |on: Option<bool>, ttl: Duration| if on.unwrap_or(true) { ttl } else { Duration::ZERO };
    Ok(WebhookMode {
        name: name.to_owned(),
        kubeconfig: kubeconfig.unwrap_or_default(),
        settings: Settings {
            version,
            authorized_ttl: ttl(hook.cache_authorized_requests, authorized_ttl),
            unauthorized_ttl: ttl(hook.cache_unauthorized_requests, unauthorized_ttl),
            timeout,
            backoff: RetryPolicy::default(),
            failure_policy: if policy == "Deny" {
                FailurePolicy::Deny
            } else {
                FailurePolicy::NoOpinion
            },
        },
        conditions,
    })
}

/// Validates that `given` is one of the `known` values and returns it.
fn one_of(
    field_path: &str,
    field: &str,
    given: &str,
    supported: &'static [&'static str],
) -> Result<&'static str, String> {
    if given.is_empty() {
        return Err(format!("{field_path}.{field}: Required value"));
    }
    supported.iter().find(|k| **k == given).copied().ok_or_else(|| {
        let formatted: Vec<String> = supported.iter().map(|k| format!("{k:?}")).collect();
        format!("{field_path}.{field}: Unsupported value: {given:?}: supported values: {}", formatted.join(", "))
    })
}

#[cfg(test)]
mod tests {
    use kuorum_apiserver_testing::settings::{assert_fields_have_effects, shape};

    use super::*;

    const FILE: &str = "
apiVersion: apiserver.config.k8s.io/v1
kind: AuthorizationConfiguration
authorizers:
- type: Webhook
  name: hook
  webhook:
    authorizedTTL: 1m
    cacheUnauthorizedRequests: false
    timeout: 3s
    subjectAccessReviewVersion: v1
    matchConditionSubjectAccessReviewVersion: v1
    failurePolicy: Deny
    conditionsReview: null
    connectionInfo: {type: KubeConfigFile, kubeConfigFile: /hook}
    matchConditions:
    - expression: request.resourceAttributes.namespace == 'x'
- {type: Node, name: node}
- {type: RBAC, name: rbac}
";

    #[test]
    fn a_file_lists_authorizers_in_order() {
        let modes = parse(FILE.as_bytes(), None).unwrap();
        assert_eq!(modes.iter().map(Mode::name).collect::<Vec<_>>(), ["Webhook", "Node", "RBAC"]);

        let Mode::Webhook(hook) = &modes[0] else {
            panic!("expected a webhook first")
        };
        assert_eq!(hook.kubeconfig, Path::new("/hook"));
        assert_eq!(hook.settings.authorized_ttl, Duration::from_secs(60));
        assert_eq!(hook.settings.unauthorized_ttl, Duration::ZERO);
        assert_eq!(hook.settings.failure_policy, FailurePolicy::Deny);
        assert_eq!(hook.conditions, ["request.resourceAttributes.namespace == 'x'"]);
    }

    #[test]
    fn invalid_fields_are_reported() {
        for (from, to, message) in [
            (
                "config.k8s.io/v1\n",
                "config.k8s.io/v9\n",
                "no kind \"AuthorizationConfiguration\" is registered for version \"apiserver.config.k8s.io/v9\"",
            ),
            ("type: Node", "type: RBAC", "authorizers[2].type: Duplicate value: \"RBAC\""),
            ("name: node", "name: rbac", "authorizers[2].name: Duplicate value: \"rbac\""),
            ("name: node", "name: ''", "authorizers[1].name: Required value"),
            (
                "type: Node",
                "type: Gnome",
                "authorizers[1].type: Unsupported value: \"Gnome\": supported values: \"ABAC\", \"AlwaysAllow\", \"AlwaysDeny\", \"Node\", \"RBAC\", \"Webhook\"",
            ),
            ("type: Node", "type: ABAC", "authorizers[1]: authorizer type ABAC needs --authorization-policy-file"),
            ("timeout: 3s", "timeout: 31s", "authorizers[0].webhook.timeout: Invalid value: \"31s\": must be <= 30s"),
            ("    timeout: 3s\n", "", "authorizers[0].webhook.timeout: Required value"),
            (
                "failurePolicy: Deny",
                "failurePolicy: Maybe",
                "authorizers[0].webhook.failurePolicy: Unsupported value: \"Maybe\": supported values: \"NoOpinion\", \"Deny\"",
            ),
            (
                "request.resourceAttributes.namespace == 'x'",
                "request.user",
                "authorizers[0].webhook.matchConditions[0].expression: Invalid value: \"request.user\": must evaluate to bool but got string",
            ),
            (
                "kubeConfigFile: /hook",
                "kubeConfigFile: hook",
                "authorizers[0].webhook.connectionInfo.kubeConfigFile: Required value: must be an absolute path",
            ),
        ] {
            let errors = parse(FILE.replace(from, to).as_bytes(), None).unwrap_err();
            assert_eq!(errors, [message], "{to}");
        }

        let unknown = parse(FILE.replace("timeout:", "timeOut:").as_bytes(), None).unwrap_err();
        assert!(unknown[0].contains("unknown field \"authorizers[0].webhook.timeOut\""), "{unknown:?}");

        let none = "apiVersion: apiserver.config.k8s.io/v1\nkind: AuthorizationConfiguration\n";
        assert_eq!(
            parse(none.as_bytes(), None).unwrap_err(),
            ["authorizers: Required value: at least one authorization mode must be defined"]
        );
    }

    #[tokio::test]
    async fn a_chain_is_built_from_modes() {
        let shared = AuthorizerState::default();
        let user = User::default();
        let attributes = Attributes::for_resource(&user, "get", "", "pods");

        let build = |modes: &[Mode]| chain(modes, &shared).unwrap();
        assert!(
            !build(&[Mode::Node, Mode::Rbac])
                .authorize(&attributes)
                .await
                .unwrap()
                .is_allowed()
        );
        assert!(
            build(&[Mode::Rbac, Mode::AlwaysAllow])
                .authorize(&attributes)
                .await
                .unwrap()
                .is_allowed()
        );
        assert!(
            build(&[])
                .authorize(&Attributes { user: &User::loopback(), ..attributes })
                .await
                .unwrap()
                .is_allowed()
        );
        let failure = chain(&[Mode::Abac("/nonexistent".into())], &shared)
            .map(drop)
            .unwrap_err()
            .to_string();
        assert!(failure.contains("/nonexistent"), "{failure}");
    }

    #[test]
    fn every_field_has_an_effect() {
        let cached = FILE
            .replace("cacheUnauthorizedRequests: false", "cacheAuthorizedRequests: true\n    unauthorizedTTL: 1m")
            .replace("subjectAccessReviewVersion: v1", "subjectAccessReviewVersion: v1beta1")
            .replace("Deny", "NoOpinion");
        assert_fields_have_effects(&shape::<AuthorizationConfiguration>(), &[FILE, &cached], |document| {
            Some(format!("{:?}", parse(document.to_string().as_bytes(), None).ok()?))
        });
    }

    #[test]
    fn values_that_would_have_no_effect_are_refused() {
        let (without_conditions, _) = FILE.split_once("    matchConditions:").unwrap();
        let version = "matchConditionSubjectAccessReviewVersion";
        for (text, field) in [
            (FILE.replace("name: node", "name: nodes"), "authorizers[1].name"),
            (FILE.replace("Review: null", "Review: {version: v1alpha1}"), "ConditionalAuthorization"),
            (FILE.replace("authorizedTTL: 1m", "authorizedTTL: ''"), "authorizedTTL: Required value"),
            (without_conditions.replace(&format!("{version}: v1"), &format!("{version}: v9")), version),
        ] {
            let errors = parse(text.as_bytes(), None).unwrap_err().concat();
            assert!(errors.contains(field), "{errors}");
        }
    }
}
