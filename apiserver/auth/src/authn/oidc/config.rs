//! Parses and validates AuthenticationConfiguration files and the equivalent `--oidc-*` flags.

use std::path::Path;

use kuorum_cel::identity::{CelError, Program, Variable};
use kuorum_certificates::Roots;
use kuorum_outbound::egress::Network;
use kuorum_schema::configuration;
use serde::Deserialize;

use super::mapping::{ClaimRule, Mapping, Mappings, UserRule};

/// Algorithms that an issuer may sign with.
const SIGNING_ALGORITHMS: [&str; 9] = ["RS256", "RS384", "RS512", "ES256", "ES384", "ES512", "PS256", "PS384", "PS512"];
const ISSUERS_MAX: usize = 64;
const GROUP: &str = "apiserver.config.k8s.io/";
const VERSIONS: [&str; 3] = ["v1", "v1beta1", "v1alpha1"];

/// An unreadable or invalid configuration.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("cannot read {}: {source}", path.display())]
    Unreadable { path: std::path::PathBuf, source: std::io::Error },
    #[error("{0}")]
    Invalid(String),
}

/// The validated configuration of one issuer.
#[derive(Debug)]
pub struct JwtSpec {
    pub issuer_url: String,
    pub discovery_url: Option<String>,
    /// The CA bundle, in PEM.
    pub certificate_authority: Option<String>,
    /// The egress network through which the issuer is reached.
    pub network: Option<Network>,
    pub audiences: Vec<String>,
    pub signing_algorithms: Vec<String>,
    pub mappings: Mappings,
    pub claim_rules: Vec<ClaimRule>,
    pub user_rules: Vec<UserRule>,
}

/// The anonymous authentication settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AnonymousSpec {
    pub enabled: bool,
    /// If not empty, anonymous access is limited to these paths.
    pub paths: Vec<String>,
}

/// A validated configuration file.
#[derive(Debug, Default)]
pub struct AuthenticationConfiguration {
    pub jwt: Vec<JwtSpec>,
    /// If absent, `--anonymous-auth` applies.
    pub anonymous: Option<AnonymousSpec>,
}

/// The `--oidc-*` flags.
#[derive(Clone, Debug, Default)]
pub struct Flags {
    pub issuer_url: String,
    pub client_id: String,
    /// The CA bundle, in PEM.
    pub certificate_authority: Option<String>,
    pub username_claim: String,
    /// If empty, the prefix is the issuer URL and `#`, unless the claim is `email`. `-` disables the prefix.
    pub username_prefix: String,
    pub groups_claim: String,
    pub groups_prefix: String,
    pub required_claims: Vec<(String, String)>,
    pub signing_algorithms: Vec<String>,
}

impl Flags {
    pub fn spec(&self) -> Result<JwtSpec, ConfigError> {
        let mut errors = Errors::default();
        validate_url(&self.issuer_url, &[], "oidc-issuer-url", &mut errors);
        for algorithm in &self.signing_algorithms {
            if !SIGNING_ALGORITHMS.contains(&algorithm.as_str()) {
                errors.add("oidc-signing-algs", format!("unsupported signing alg: {algorithm:?}"));
            }
        }
        errors.finish()?;
        let prefix = match self.username_prefix.as_str() {
            "" if self.username_claim != "email" => format!("{}#", self.issuer_url),
            "-" => String::new(),
            other => other.to_owned(),
        };
        let groups = (!self.groups_claim.is_empty())
            .then(|| Mapping::Claim { name: self.groups_claim.clone(), prefix: self.groups_prefix.clone() });
        let required =
            |(claim, value): &(String, String)| ClaimRule::Required { claim: claim.clone(), value: value.clone() };
        Ok(JwtSpec {
            issuer_url: self.issuer_url.clone(),
            discovery_url: None,
            network: None,
            certificate_authority: self.certificate_authority.clone(),
            audiences: vec![self.client_id.clone()],
            signing_algorithms: self.signing_algorithms.clone(),
            mappings: Mappings {
                username: Mapping::Claim { name: self.username_claim.clone(), prefix },
                groups,
                uid: None,
                extra: Vec::new(),
            },
            claim_rules: self.required_claims.iter().map(required).collect(),
            user_rules: Vec::new(),
        })
    }
}

impl AuthenticationConfiguration {
    pub fn load(path: &Path, disallowed_issuers: &[String]) -> Result<Self, ConfigError> {
        let text = std::fs::read(path).map_err(|source| ConfigError::Unreadable { path: path.to_owned(), source })?;
        Self::parse(&text, disallowed_issuers).map_err(|e| ConfigError::Invalid(format!("{}: {e}", path.display())))
    }

    /// Parses YAML. No issuer may be in `disallowed`, which holds the service account issuers.
    pub fn parse(yaml: &[u8], disallowed: &[String]) -> Result<Self, ConfigError> {
        let file = configuration::File::parse(yaml).map_err(|e| ConfigError::Invalid(e.to_string()))?;
        let (version, kind) = file.version_and_kind();
        let known = version.strip_prefix(GROUP).is_some_and(|version| VERSIONS.contains(&version));
        if kind != "AuthenticationConfiguration" || !known {
            return Err(ConfigError::Invalid(format!("no kind {kind:?} is registered for version {version:?}")));
        }
        file.decode_strictly::<file::Configuration>().map_err(ConfigError::Invalid)?.validate(disallowed)
    }
}

/// Validation errors, each prefixed with its field path.
#[derive(Default)]
struct Errors(Vec<String>);

impl Errors {
    fn add(&mut self, field: &str, detail: impl std::fmt::Display) {
        self.0.push(format!("{field}: {detail}"));
    }

    fn required(&mut self, field: &str, detail: &str) {
        let detail = if detail.is_empty() { String::new() } else { format!(": {detail}") };
        self.add(field, format!("Required value{detail}"));
    }

    fn invalid(&mut self, field: &str, value: &str, detail: impl std::fmt::Display) {
        self.add(field, format!("Invalid value: {value:?}: {detail}"));
    }

    fn duplicate(&mut self, field: &str, value: &str) {
        self.add(field, format!("Duplicate value: {value:?}"));
    }

    fn finish(self) -> Result<(), ConfigError> {
        if self.0.is_empty() {
            return Ok(());
        }
        Err(ConfigError::Invalid(kuorum_schema::messages::aggregate(&self.0)))
    }
}

fn validate_url(text: &str, disallowed: &[String], field: &str, errors: &mut Errors) {
    if disallowed.iter().any(|d| d == text) {
        errors.invalid(
            field,
            text,
            format!("URL must not overlap with disallowed issuers: [{}]", disallowed.join(" ")),
        );
    }
    if text.parse::<http::Uri>().is_err() {
        return errors.invalid(field, text, "not a URL");
    }
    let rest = text.strip_prefix("https://");
    if rest.is_none() {
        errors.invalid(field, text, "URL scheme must be https");
    }
    let (address, fragment) = text.split_once('#').map_or((text, false), |(a, _)| (a, true));
    let host = rest.unwrap_or(text).split(['/', '?', '#']).next().unwrap_or_default();
    for (present, component) in
        [(host.contains('@'), "a username or password"), (address.contains('?'), "a query"), (fragment, "a fragment")]
    {
        if present {
            errors.invalid(field, text, format!("URL must not contain {component}"));
        }
    }
}

/// Returns the compiled program, or records its compilation error.
fn compiled(program: Result<Program, CelError>, source: &str, field: &str, errors: &mut Errors) -> Option<Program> {
    program.map_err(|e| errors.invalid(field, source, e)).ok()
}

/// Whether an expression references the named claim.
fn reads_claim(source: &str, claim: &str) -> bool {
    ["claims.", "claims.?"].iter().any(|before| {
        let read = [before, claim].concat();
        let is_identifier_char = |c: char| c.is_ascii_alphanumeric() || c == '_';
        source.match_indices(&read).any(|(at, _)| !source[at + read.len()..].starts_with(is_identifier_char))
    })
}

/// The file format and its validation.
mod file {
    use super::*;

    #[derive(Default, Deserialize)]
    #[serde(default, rename_all = "camelCase")]
    pub struct Configuration {
        #[serde(rename = "apiVersion")]
        _api_version: String,
        #[serde(rename = "kind")]
        _kind: String,
        jwt: Vec<Jwt>,
        anonymous: Option<Anonymous>,
    }

    #[derive(Default, Deserialize)]
    #[serde(default, rename_all = "camelCase")]
    struct Anonymous {
        enabled: bool,
        conditions: Vec<Condition>,
    }

    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Condition {
        path: String,
    }

    #[derive(Default, Deserialize)]
    #[serde(default, rename_all = "camelCase")]
    struct Jwt {
        issuer: Issuer,
        claim_validation_rules: Vec<Rule>,
        claim_mappings: Claims,
        user_validation_rules: Vec<Rule>,
    }

    #[derive(Default, Deserialize)]
    #[serde(default, rename_all = "camelCase")]
    struct Issuer {
        url: String,
        #[serde(rename = "discoveryURL")]
        discovery_url: String,
        certificate_authority: String,
        audiences: Vec<String>,
        audience_match_policy: String,
        egress_selector_type: String,
    }

    #[derive(Default, Deserialize)]
    #[serde(default, rename_all = "camelCase")]
    struct Rule {
        claim: String,
        required_value: String,
        expression: String,
        message: String,
    }

    #[derive(Default, Deserialize)]
    #[serde(default, rename_all = "camelCase")]
    struct Claims {
        username: ClaimOrExpression,
        groups: ClaimOrExpression,
        uid: ClaimOrExpression,
        extra: Vec<Extra>,
    }

    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct ClaimOrExpression {
        claim: String,
        prefix: Option<String>,
        expression: String,
    }

    #[derive(Default, Deserialize)]
    #[serde(default, rename_all = "camelCase")]
    struct Extra {
        key: String,
        value_expression: String,
    }

    impl Configuration {
        pub fn validate(self, disallowed: &[String]) -> Result<AuthenticationConfiguration, ConfigError> {
            let mut errors = Errors::default();
            if self.jwt.len() > ISSUERS_MAX {
                errors.add("jwt", format!("Too many: {}: must have at most {ISSUERS_MAX} items", self.jwt.len()));
                errors.finish()?;
                return Ok(AuthenticationConfiguration::default());
            }
            let mut seen: Vec<(String, String)> = Vec::new();
            let mut specs = Vec::new();
            for (i, jwt) in self.jwt.into_iter().enumerate() {
                let field = format!("jwt[{i}]");
                let (url, discovery) = (jwt.issuer.url.clone(), jwt.issuer.discovery_url.clone());
                let spec = jwt.validate(&field, disallowed, &mut errors);
                if seen.iter().any(|(other, _)| *other == url) {
                    errors.duplicate(&format!("{field}.issuer.url"), &url);
                }
                if !discovery.is_empty() && seen.iter().any(|(_, other)| *other == discovery) {
                    errors.duplicate(&format!("{field}.issuer.discoveryURL"), &discovery);
                }
                seen.push((url, discovery));
                specs.extend(spec);
            }
            let anonymous = self.anonymous.map(|a| AnonymousSpec {
                enabled: a.enabled,
                paths: a.conditions.into_iter().map(|c| c.path).collect(),
            });
            if anonymous.as_ref().is_some_and(|a| !a.enabled && !a.paths.is_empty()) {
                errors.add(
                    "anonymous.conditions",
                    "Invalid value: enabled should be set to true when conditions are defined",
                );
            }
            errors.finish()?;
            Ok(AuthenticationConfiguration { jwt: specs, anonymous })
        }
    }

    impl Jwt {
        /// Validates an issuer. Returns `None` if it has errors.
        fn validate(self, field: &str, disallowed: &[String], errors: &mut Errors) -> Option<JwtSpec> {
            let before = errors.0.len();
            self.issuer.validate(&format!("{field}.issuer"), disallowed, errors);
            let verified = |source: &String| reads_claim(source, "email_verified");
            let mut uses_verified = self.claim_validation_rules.iter().any(|rule| verified(&rule.expression));
            uses_verified |= verified(&self.claim_mappings.username.expression);
            uses_verified |= self.claim_mappings.extra.iter().any(|extra| verified(&extra.value_expression));
            let claim_rules =
                claim_rules(self.claim_validation_rules, &format!("{field}.claimValidationRules"), errors);
            let mappings = self.claim_mappings.validate(&format!("{field}.claimMappings"), uses_verified, errors);
            let user_rules = user_rules(self.user_validation_rules, &format!("{field}.userValidationRules"), errors);
            let mappings = mappings.filter(|_| errors.0.len() == before)?;
            let text = |t: String| (!t.is_empty()).then_some(t);
            Some(JwtSpec {
                issuer_url: self.issuer.url,
                discovery_url: text(self.issuer.discovery_url),
                network: kuorum_outbound::egress::Network::from_name(&self.issuer.egress_selector_type),
                certificate_authority: text(self.issuer.certificate_authority),
                audiences: self.issuer.audiences,
                signing_algorithms: SIGNING_ALGORITHMS.map(str::to_owned).to_vec(),
                mappings,
                claim_rules,
                user_rules,
            })
        }
    }

    impl Issuer {
        fn validate(&self, field: &str, disallowed: &[String], errors: &mut Errors) {
            let path_of = |part: &str| format!("{field}.{part}");
            match self.url.as_str() {
                "" => errors.required(&path_of("url"), ""),
                url => validate_url(url, disallowed, &path_of("url"), errors),
            }
            if !self.discovery_url.is_empty() {
                let url = &self.discovery_url;
                if !self.url.is_empty() && self.url.trim_end_matches('/') == url.trim_end_matches('/') {
                    errors.invalid(&path_of("discoveryURL"), url, "discoveryURL must be different from URL");
                }
                validate_url(url, &[], &path_of("discoveryURL"), errors);
            }
            if self.audiences.is_empty() {
                let field = path_of("audiences");
                errors.required(&field, &format!("at least one {field} is required"));
            }
            for (i, audience) in self.audiences.iter().enumerate() {
                let field = path_of(&format!("audiences[{i}]"));
                if audience.is_empty() {
                    errors.required(&field, "");
                }
                if self.audiences[..i].contains(audience) {
                    errors.duplicate(&field, audience);
                }
            }
            let policy = self.audience_match_policy.as_str();
            if self.audiences.len() > 1 && policy != "MatchAny" {
                let detail = "audienceMatchPolicy must be MatchAny for multiple audiences";
                errors.invalid(&path_of("audienceMatchPolicy"), policy, detail);
            }
            if self.audiences.len() == 1 && !matches!(policy, "" | "MatchAny") {
                let detail = "audienceMatchPolicy must be empty or MatchAny for single audience";
                errors.invalid(&path_of("audienceMatchPolicy"), policy, detail);
            }
            if !self.certificate_authority.is_empty()
                && let Err(error) = Roots::from_pem(self.certificate_authority.as_bytes())
            {
                errors.invalid(&path_of("certificateAuthority"), "<omitted>", error);
            }
            // Only these two egress networks are valid for an issuer.
            if !matches!(self.egress_selector_type.as_str(), "" | "controlplane" | "cluster") {
                let detail = "egress selector must be either controlplane or cluster";
                errors.invalid(&path_of("egressSelectorType"), &self.egress_selector_type, detail);
            }
        }
    }

    fn claim_rules(rules: Vec<Rule>, field: &str, errors: &mut Errors) -> Vec<ClaimRule> {
        let mut out = Vec::new();
        let (mut claims, mut expressions) = (Vec::new(), Vec::new());
        for (i, rule) in rules.into_iter().enumerate() {
            let field = format!("{field}[{i}]");
            match (rule.claim.is_empty(), rule.expression.is_empty()) {
                (false, false) => errors.invalid(&field, &rule.claim, "claim and expression can't both be set"),
                (true, true) => errors.required(&field, "claim or expression is required"),
                (false, true) => {
                    if !rule.message.is_empty() {
                        let detail = "may not be specified when claim is set";
                        errors.invalid(&format!("{field}.message"), &rule.message, detail);
                    }
                    if claims.contains(&rule.claim) {
                        errors.duplicate(&format!("{field}.claim"), &rule.claim);
                    }
                    claims.push(rule.claim.clone());
                    out.push(ClaimRule::Required { claim: rule.claim, value: rule.required_value });
                }
                (true, false) => {
                    if !rule.required_value.is_empty() {
                        let detail = "may not be specified when expression is set";
                        errors.invalid(&format!("{field}.requiredValue"), &rule.required_value, detail);
                    }
                    let field = format!("{field}.expression");
                    if expressions.contains(&rule.expression) {
                        errors.duplicate(&field, &rule.expression);
                        continue;
                    }
                    expressions.push(rule.expression.clone());
                    let program = compiled(
                        Program::condition(&rule.expression, Variable::Claims),
                        &rule.expression,
                        &field,
                        errors,
                    );
                    out.extend(
                        program.map(Box::new).map(|program| ClaimRule::Expression { program, message: rule.message }),
                    );
                }
            }
        }
        out
    }

    fn user_rules(rules: Vec<Rule>, field: &str, errors: &mut Errors) -> Vec<UserRule> {
        let mut out = Vec::new();
        let mut expressions = Vec::new();
        for (i, rule) in rules.into_iter().enumerate() {
            let field = format!("{field}[{i}].expression");
            if rule.expression.is_empty() {
                errors.required(&field, "");
            } else if expressions.contains(&rule.expression) {
                errors.duplicate(&field, &rule.expression);
            } else {
                expressions.push(rule.expression.clone());
                let program =
                    compiled(Program::condition(&rule.expression, Variable::User), &rule.expression, &field, errors);
                out.extend(program.map(|program| UserRule { program, message: rule.message }));
            }
        }
        out
    }

    impl ClaimOrExpression {
        /// Validates a mapping. If `prefixed` is set, a claim requires a prefix, which may be empty.
        fn validate(self, field: &str, prefixed: bool, errors: &mut Errors) -> Option<Mapping> {
            match (self.claim.is_empty(), self.expression.is_empty()) {
                (false, false) => {
                    errors.invalid(field, "", "claim and expression can't both be set");
                    None
                }
                (true, true) => None,
                (true, false) => {
                    if let Some(prefix) = &self.prefix {
                        let detail = "may not be specified when expression is set";
                        errors.invalid(&format!("{field}.prefix"), prefix, detail);
                    }
                    let (source, field) = (&self.expression, format!("{field}.expression"));
                    let program = compiled(Program::compile(source, Variable::Claims), source, &field, errors);
                    program.map(Box::new).map(Mapping::Expression)
                }
                (false, true) => {
                    if self.prefix.is_none() && prefixed {
                        let detail = "prefix is required when claim is set. It can be set to an empty string to disable prefixing";
                        errors.required(&format!("{field}.prefix"), detail);
                    }
                    Some(Mapping::Claim { name: self.claim, prefix: self.prefix.unwrap_or_default() })
                }
            }
        }
    }

    impl Claims {
        fn validate(self, field: &str, uses_verified: bool, errors: &mut Errors) -> Option<Mappings> {
            if self.username.claim.is_empty() && self.username.expression.is_empty() {
                errors.required(&format!("{field}.username"), "claim or expression is required");
            }
            if reads_claim(&self.username.expression, "email") && !uses_verified {
                let detail = "claims.email_verified must be used in claimMappings.username.expression or claimMappings.extra[*].valueExpression or claimValidationRules[*].expression when claims.email is used in claimMappings.username.expression";
                errors.invalid(&format!("{field}.username.expression"), &self.username.expression, detail);
            }
            let username = self.username.validate(&format!("{field}.username"), true, errors);
            let groups = self.groups.validate(&format!("{field}.groups"), true, errors);
            let uid = self.uid.validate(&format!("{field}.uid"), false, errors);
            let mut extra: Vec<(String, Program)> = Vec::new();
            for (i, mapping) in self.extra.into_iter().enumerate() {
                let field = format!("{field}.extra[{i}]");
                validate_extra_key(&mapping.key, &format!("{field}.key"), errors);
                if extra.iter().any(|(key, _)| *key == mapping.key) {
                    errors.duplicate(&format!("{field}.key"), &mapping.key);
                    continue;
                }
                let field = format!("{field}.valueExpression");
                if mapping.value_expression.is_empty() {
                    errors.required(&field, "");
                    continue;
                }
                let source = &mapping.value_expression;
                let program = compiled(Program::compile(source, Variable::Claims), source, &field, errors);
                extra.extend(program.map(|program| (mapping.key, program)));
            }
            Some(Mappings { username: username?, groups, uid, extra })
        }
    }

    /// Validates an extra key: a lowercase `domain/path` outside the Kubernetes domains.
    fn validate_extra_key(key: &str, field: &str, errors: &mut Errors) {
        let Some((domain, path)) = key.split_once('/').filter(|(d, p)| !d.is_empty() && !p.is_empty()) else {
            return match key {
                "" => errors.required(field, ""),
                _ => errors.invalid(field, key, "must be a domain-prefixed path (such as \"acme.io/foo\")"),
            };
        };
        if key.bytes().any(|b| b.is_ascii_uppercase()) {
            errors.invalid(field, key, "must be lowercase");
        }
        let is_valid = |c: char| c.is_ascii_alphanumeric() || "-._~%!$&'()*+,;=:@/".contains(c);
        if !domain.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '.') || !path.chars().all(is_valid) {
            errors.invalid(field, key, "must be a domain-prefixed path (such as \"acme.io/foo\")");
        }
        for reserved in ["kubernetes.io", "k8s.io"] {
            if domain == reserved || domain.strip_suffix(reserved).is_some_and(|rest| rest.ends_with('.')) {
                let detail = "k8s.io, kubernetes.io and their subdomains are reserved for Kubernetes use";
                errors.invalid(field, key, detail);
            }
        }
    }
}
