//! The format of an AuthenticationConfiguration, and its validation. Upstream: `ValidateAuthenticationConfiguration`.

use kuorum_cel::identity::{CelError, Program, Variable};
use kuorum_certificates::Roots;
use kuorum_outbound::egress::Network;
use kuorum_schema::names::validate_domain_prefixed_path;
use serde::Deserialize;

use super::validate_url;
use super::{AnonymousSpec, AuthenticationConfiguration, ConfigError, Errors, JwtSpec, SIGNING_ALGORITHMS};
use crate::authn::oidc::mapping::{ClaimRule, Mapping, Mappings, UserRule};

const ISSUERS_MAX: usize = 64;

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
    claim_validation_rules: Vec<ClaimValidationRule>,
    claim_mappings: Claims,
    user_validation_rules: Vec<UserValidationRule>,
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
struct UserValidationRule {
    expression: String,
    message: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ClaimValidationRule {
    claim: String,
    required_value: String,
    expression: String,
    message: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Claims {
    username: PrefixedClaimOrExpression,
    groups: PrefixedClaimOrExpression,
    uid: ClaimOrExpression,
    extra: Vec<Extra>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ClaimOrExpression {
    claim: String,
    expression: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PrefixedClaimOrExpression {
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
            let url = jwt.issuer.url.clone();
            let discovery = jwt.issuer.discovery_url.clone();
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
        let claim_rules = claim_rules(self.claim_validation_rules, &format!("{field}.claimValidationRules"), errors);
        let mappings = self.claim_mappings.validate(&format!("{field}.claimMappings"), errors);
        if let Some(mappings) = &mappings {
            validate_email(mappings, &claim_rules, &format!("{field}.claimMappings.username.expression"), errors);
        }

        let user_rules = user_rules(self.user_validation_rules, &format!("{field}.userValidationRules"), errors);
        if errors.0.len() != before {
            return None;
        }

        let mappings = mappings?;
        let text = |t: String| (!t.is_empty()).then_some(t);
        Some(JwtSpec {
            issuer_url: self.issuer.url,
            discovery_url: text(self.issuer.discovery_url),
            network: Network::from_name(&self.issuer.egress_selector_type),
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

fn claim_rules(rules: Vec<ClaimValidationRule>, field: &str, errors: &mut Errors) -> Vec<ClaimRule> {
    let mut out = Vec::new();
    let mut claims = Vec::new();
    let mut expressions = Vec::new();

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
                let program =
                    compiled(Program::condition(&rule.expression, Variable::Claims), &rule.expression, &field, errors);
                out.extend(
                    program
                        .map(Box::new)
                        .map(|program| ClaimRule::Expression { program, message: rule.message }),
                );
            }
        }
    }
    out
}

fn user_rules(rules: Vec<UserValidationRule>, field: &str, errors: &mut Errors) -> Vec<UserRule> {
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
    fn validate(self, field: &str, errors: &mut Errors) -> Option<Mapping> {
        let ClaimOrExpression { claim, expression } = self;
        let prefix = (!claim.is_empty()).then(String::new);
        PrefixedClaimOrExpression { claim, prefix, expression }.validate(field, errors)
    }
}

impl PrefixedClaimOrExpression {
    /// Validates a mapping. A claim requires a prefix, which may be empty.
    fn validate(self, field: &str, errors: &mut Errors) -> Option<Mapping> {
        match (self.claim.is_empty(), self.expression.is_empty()) {
            (false, false) => {
                errors.invalid(field, "", "claim and expression can't both be set");
                None
            }
            (true, true) => {
                if self.prefix.is_some_and(|prefix| !prefix.is_empty()) {
                    tracing::warn!("{field}.prefix is ignored, because there is no claim");
                }
                None
            }
            (true, false) => {
                if let Some(prefix) = &self.prefix {
                    let detail = "may not be specified when expression is set";
                    errors.invalid(&format!("{field}.prefix"), prefix, detail);
                }

                let source = &self.expression;
                let field = format!("{field}.expression");
                let program = compiled(Program::compile(source, Variable::Claims), source, &field, errors);
                program.map(Box::new).map(Mapping::Expression)
            }
            (false, true) => {
                if self.prefix.is_none() {
                    let detail =
                        "prefix is required when claim is set. It can be set to an empty string to disable prefixing";
                    errors.required(&format!("{field}.prefix"), detail);
                }
                Some(Mapping::Claim { name: self.claim, prefix: self.prefix.unwrap_or_default() })
            }
        }
    }
}

impl Claims {
    fn validate(self, field: &str, errors: &mut Errors) -> Option<Mappings> {
        if self.username.claim.is_empty() && self.username.expression.is_empty() {
            errors.required(&format!("{field}.username"), "claim or expression is required");
        }

        let username = self.username.validate(&format!("{field}.username"), errors);
        let groups = self.groups.validate(&format!("{field}.groups"), errors);
        let uid = self.uid.validate(&format!("{field}.uid"), errors);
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

/// An issuer may let its users enter any address, so `claims.email` is a name only together with `email_verified`.
fn validate_email(mappings: &Mappings, rules: &[ClaimRule], field: &str, errors: &mut Errors) {
    let Mapping::Expression(username) = &mappings.username else {
        return;
    };

    let rules = rules.iter().filter_map(|rule| match rule {
        ClaimRule::Expression { program, .. } => Some(program.as_ref()),
        ClaimRule::Required { .. } => None,
    });
    let mut programs = rules
        .chain(mappings.extra.iter().map(|(_, program)| program))
        .chain([username.as_ref()]);
    if username.selects("email") && !programs.any(|program| program.selects("email_verified")) {
        let detail = "claims.email_verified must be used in claimMappings.username.expression or claimMappings.extra[*].valueExpression or claimValidationRules[*].expression when claims.email is used in claimMappings.username.expression";
        errors.invalid(field, username.source(), detail);
    }
}

/// Validates an extra key: a lowercase `domain/path` outside the Kubernetes domains.
fn validate_extra_key(key: &str, field: &str, errors: &mut Errors) {
    if key.is_empty() {
        return errors.required(field, "");
    }

    if key.bytes().any(|b| b.is_ascii_uppercase()) {
        errors.invalid(field, key, "must be lowercase");
    }
    for (part, detail) in validate_domain_prefixed_path(key) {
        errors.invalid(field, part, detail);
    }

    let domain = key.split('/').next().unwrap_or_default();
    for reserved in ["kubernetes.io", "k8s.io"] {
        if domain == reserved || domain.strip_suffix(reserved).is_some_and(|rest| rest.ends_with('.')) {
            let detail = "k8s.io, kubernetes.io and their subdomains are reserved for Kubernetes use";
            errors.invalid(field, key, detail);
        }
    }
}

/// Returns the compiled program, or records its compilation error.
fn compiled(program: Result<Program, CelError>, source: &str, field: &str, errors: &mut Errors) -> Option<Program> {
    program.map_err(|e| errors.invalid(field, source, e)).ok()
}

#[cfg(test)]
mod tests {
    use kuorum_apiserver_testing::settings::{assert_fields_have_effects, shape};

    use super::*;

    const HEAD: &str = "apiVersion: apiserver.config.k8s.io/v1\nkind: AuthenticationConfiguration";

    #[test]
    fn every_field_has_an_effect() {
        let ca = rcgen::generate_simple_self_signed(Vec::new()).unwrap().cert.pem();
        let claims = format!(
            "{HEAD}
anonymous: {{enabled: true, conditions: [{{path: /livez}}]}}
jwt:
- issuer:
    url: https://a.example
    discoveryURL: https://b.example
    certificateAuthority: {ca:?}
    audiences: [a, b]
    audienceMatchPolicy: MatchAny
    egressSelectorType: cluster
  claimValidationRules: [{{claim: a, requiredValue: b}}, {{expression: claims.a == claims.b, message: m}}]
  claimMappings:
    username: {{claim: a, prefix: p}}
    groups: {{claim: a, prefix: p}}
    uid: {{claim: a}}
    extra: [{{key: a.example/b, valueExpression: claims.a}}]
  userValidationRules: [{{expression: 'user.uid != string(1)', message: m}}, {{expression: 1 < 2}}]"
        );

        let expressions = format!(
            "{HEAD}
anonymous: {{enabled: true}}
jwt:
- issuer: {{url: 'https://a.example', audiences: [a]}}
  claimMappings: {{username: {{expression: claims.a}}, groups: {{expression: claims.a}}, uid: {{expression: claims.a}}}}"
        );
        assert_fields_have_effects(&shape::<Configuration>(), &[&claims, &expressions], |document| {
            Some(format!("{:?}", AuthenticationConfiguration::parse(document.to_string().as_bytes(), &[]).ok()?))
        });
    }

    #[test]
    fn a_stray_prefix_and_malformed_names_are_refused() {
        for (url, mappings, field) in [
            ("https://a", "uid: {claim: a, prefix: p}", "uid.prefix"),
            ("https://a", "extra: [{key: '-a..b/c', valueExpression: claims.a}]", "extra[0].key"),
            ("https://a/%zz", "", "issuer.url"),
        ] {
            let mappings = format!("claimMappings: {{username: {{expression: claims.a}}, {mappings}}}");
            let text = format!("{HEAD}\njwt: [{{issuer: {{url: '{url}', audiences: [a]}}, {mappings}}}]");
            let error = AuthenticationConfiguration::parse(text.as_bytes(), &[])
                .unwrap_err()
                .to_string();
            assert!(error.contains(field), "{error}");
        }
    }
}
