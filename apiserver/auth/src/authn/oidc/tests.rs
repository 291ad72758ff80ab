//! Tests of the OIDC authenticator and its configuration.

use std::assert_matches;
use std::sync::Arc;

use kuorum_apiserver_testing::https::{MockResponses, TestServer};
use kuorum_schema::{Value, json};

use super::*;
use crate::authn::unix_now;
use crate::jwt::SigningKey;

mod claims;

const RSA: &[u8] = include_bytes!("../../jwt/testdata/rsa.pem");
const P256: &[u8] = include_bytes!("../../jwt/testdata/p256.pem");

/// A mock issuer on the loopback interface, and its signing key.
struct MockIssuer {
    server: TestServer,
    key: SigningKey,
}

impl MockIssuer {
    async fn new(pem: &[u8]) -> Self {
        let server = TestServer::start(MockResponses::default()).await;
        let issuer = MockIssuer { server, key: SigningKey::from_pem(pem).unwrap() };
        let url = &issuer.server.url;
        let document = json!({"issuer": url, "jwks_uri": format!("{url}/keys")});
        issuer.server.responses.set("/.well-known/openid-configuration", 200, document);
        issuer.publish(&[&issuer.key]);
        issuer
    }

    fn publish(&self, keys: &[&SigningKey]) {
        let keys: Vec<Value> = keys.iter().map(|k| k.public().jwk()).collect();
        self.server.responses.set("/keys", 200, json!({"keys": keys}));
    }

    fn flags(&self) -> Flags {
        Flags {
            issuer_url: self.server.url.clone(),
            client_id: "kuorum".to_owned(),
            certificate_authority: Some(self.server.ca_pem.clone()),
            username_claim: "sub".to_owned(),
            groups_claim: "groups".to_owned(),
            groups_prefix: "oidc:".to_owned(),
            signing_algorithms: vec!["RS256".to_owned(), "ES256".to_owned()],
            ..Flags::default()
        }
    }

    fn claims(&self) -> Value {
        json!({
            "iss": self.server.url, "aud": "kuorum", "sub": "alice", "exp": unix_now() + 600, "groups": ["dev", "ops"],
            "email": "a@example.com", "email_verified": true, "team": "red",
        })
    }

    fn token(&self, change: impl FnOnce(&mut Value)) -> String {
        let mut claims = self.claims();
        change(&mut claims);
        self.key.sign(&claims).unwrap()
    }

    /// Builds an authenticator from a configuration file, with `extra` appended after the issuer.
    async fn configured(&self, extra: &str) -> Oidc {
        let ca = self.server.ca_pem.replace('\n', "\n        ");
        let url = &self.server.url;
        let file = format!(
            "apiVersion: apiserver.config.k8s.io/v1\nkind: AuthenticationConfiguration\njwt:\n- issuer:\n    url: {url}\n    audiences: [kuorum, other]\n    audienceMatchPolicy: MatchAny\n    certificateAuthority: |\n        {ca}\n{extra}"
        );
        let read = AuthenticationConfiguration::parse(file.as_bytes(), &[]).unwrap();
        let oidc = Oidc::new(read.jwt.into_iter().next().unwrap()).unwrap();
        oidc.initialize().await;
        oidc
    }
}

async fn from_flags(flags: Flags) -> Oidc {
    let oidc = Oidc::new(flags.spec().unwrap()).unwrap();
    oidc.initialize().await;
    oidc
}

async fn user(oidc: &Oidc, token: &str) -> Result<Arc<User>, String> {
    let authenticated = oidc.authenticate(token, unix_now()).await.map_err(|e| e.to_string())?;
    authenticated
        .map(|f| f.user)
        .ok_or_else(|| "token from another issuer".to_owned())
}

#[tokio::test]
async fn claims_become_a_user() {
    let issuer = MockIssuer::new(RSA).await;
    let oidc = from_flags(issuer.flags()).await;
    let mapped = user(&oidc, &issuer.token(|_| {})).await.unwrap();
    assert_eq!(mapped.name, format!("{}#alice", issuer.server.url));
    assert_eq!(mapped.groups, ["oidc:dev", "oidc:ops", "system:authenticated"]);
    let one = user(&oidc, &issuer.token(|c| c["groups"] = json!("solo"))).await.unwrap();
    assert_eq!(one.groups, ["oidc:solo", "system:authenticated"]);

    for (prefix, claim, name) in [("-", "sub", "alice"), ("x:", "sub", "x:alice"), ("", "email", "a@example.com")] {
        let flags = Flags {
            username_prefix: prefix.into(),
            username_claim: claim.into(),
            ..issuer.flags()
        };
        assert_eq!(user(&from_flags(flags).await, &issuer.token(|_| {})).await.unwrap().name, name);
    }
}

#[tokio::test]
async fn only_google_may_omit_the_scheme_of_its_issuer() {
    let issuer = MockIssuer::new(P256).await;
    for (host, is_accepted) in [("accounts.google.com", true), ("accounts.example", false)] {
        let url = format!("https://{host}");
        let mock = &issuer.server.url;
        issuer
            .server
            .responses
            .set("/discovery", 200, json!({"issuer": url, "jwks_uri": format!("{mock}/keys")}));

        let mut spec = Flags { issuer_url: url, ..issuer.flags() }.spec().unwrap();
        spec.discovery_url = Some(format!("{mock}/discovery"));
        let oidc = Oidc::new(spec).unwrap();
        oidc.initialize().await;
        assert_eq!(user(&oidc, &issuer.token(|c| c["iss"] = json!(host))).await.is_ok(), is_accepted, "{host}");
    }
}

#[tokio::test]
async fn the_jti_claim_identifies_the_credential() {
    let issuer = MockIssuer::new(P256).await;
    let rules = "  claimMappings: {username: {claim: sub, prefix: ''}}
  userValidationRules:
  - expression: \"!('JTI=revoked' in user.extra[?'authentication.kubernetes.io/credential-id'].orValue([]))\"
    message: revoked";
    for oidc in [from_flags(issuer.flags()).await, issuer.configured(rules).await] {
        for (jti, id) in [(json!("1234"), json!(["JTI=1234"])), (json!(""), Value::Null), (json!(5), Value::Null)] {
            let user = user(&oidc, &issuer.token(|claims| claims["jti"] = jti)).await.unwrap();
            assert_eq!(json!(user.extra)[crate::authn::CREDENTIAL_ID], id);
        }
    }

    let revoked = issuer.token(|claims| claims["jti"] = json!("revoked"));
    assert!(
        user(&issuer.configured(rules).await, &revoked)
            .await
            .unwrap_err()
            .ends_with("failed: revoked")
    );
}

#[tokio::test]
async fn invalid_tokens_are_rejected() {
    let issuer = MockIssuer::new(RSA).await;
    let required = vec![("team".to_owned(), "red".to_owned())];
    let oidc = from_flags(Flags { required_claims: required, ..issuer.flags() }).await;
    assert!(user(&oidc, &issuer.token(|_| {})).await.is_ok());

    let now = unix_now();
    for (change, reason) in [
        (
            json!({"aud": "somebody-else"}),
            r#"oidc: verify token: oidc: expected audience in ["kuorum"] got ["somebody-else"]"#,
        ),
        (json!({"exp": now - 10}), "oidc: verify token: oidc: token is expired"),
        (json!({"exp": now}), "oidc: verify token: oidc: token is expired"),
        (json!({"nbf": now + 1000}), "oidc: verify token: oidc: current time is before the nbf (not before) time"),
        (json!({"nbf": (now + 1000).to_string()}), "oidc: verify token: oidc: current time is before the nbf"),
        (json!({"nbf": "tomorrow"}), "oidc: verify token: oidc: failed to unmarshal claims: nbf has the wrong type"),
        (json!({"team": "blue"}), "oidc: required claim team value does not match. Got = blue, want = red"),
        (json!({"iss": "https://evil.example"}), "token from another issuer"),
    ] {
        let token = issuer.token(|claims| {
            for (key, value) in change.as_object().unwrap() {
                claims[key] = value.clone();
            }
        });
        let error = user(&oidc, &token).await.unwrap_err();
        assert!(error.starts_with(reason), "{error}");
    }

    // Tokens signed with an unknown key or a disallowed algorithm are rejected.
    let unknown_key = SigningKey::from_pem(P256).unwrap().sign(&issuer.claims()).unwrap();
    assert!(user(&oidc, &unknown_key).await.unwrap_err().contains("failed to verify"));

    let flags = Flags {
        signing_algorithms: vec!["ES256".to_owned()],
        ..issuer.flags()
    };
    assert!(
        user(&from_flags(flags).await, &issuer.token(|_| {}))
            .await
            .unwrap_err()
            .contains("unexpected signature algorithm")
    );
}

#[tokio::test]
async fn an_expression_must_yield_a_username() {
    let issuer = MockIssuer::new(RSA).await;
    let oidc = issuer
        .configured("  claimMappings:\n    username: {expression: claims.sub}\n")
        .await;
    let token = issuer.token(|c| c["sub"] = json!(""));
    assert_eq!(user(&oidc, &token).await.unwrap_err(), "oidc: empty username via CEL expression is not allowed");
}

#[tokio::test]
async fn malformed_distributed_claims_do_not_drop_the_groups() {
    let issuer = MockIssuer::new(RSA).await;
    let token = issuer.token(|c| {
        c.as_object_mut().unwrap().remove("groups");
        c["_claim_names"] = json!({"groups": ["a"]});
        c["_claim_sources"] = json!({});
    });
    let error = user(&from_flags(issuer.flags()).await, &token).await.unwrap_err();
    assert!(error.contains("_claim_names has the wrong type"), "{error}");
}

#[tokio::test]
async fn an_email_must_be_verified() {
    let issuer = MockIssuer::new(RSA).await;
    let oidc = from_flags(Flags { username_claim: "email".into(), ..issuer.flags() }).await;
    let token = issuer.token(|c| c["email_verified"] = json!(false));
    assert_eq!(user(&oidc, &token).await.unwrap_err(), "oidc: email not verified");
}

#[tokio::test]
async fn new_keys_are_fetched_when_a_token_names_them() {
    let issuer = MockIssuer::new(RSA).await;
    let oidc = from_flags(issuer.flags()).await;
    let new = SigningKey::from_pem(P256).unwrap();
    issuer.publish(&[&issuer.key, &new]);
    let token = new.sign(&issuer.claims()).unwrap();
    // The keys have only just been fetched, so this token waits for the rate limit.
    user(&oidc, &token).await.unwrap();
    assert!(user(&oidc, &issuer.token(|_| {})).await.is_ok());
}

#[tokio::test]
async fn expressions_map_and_validate() {
    let issuer = MockIssuer::new(P256).await;
    let oidc = issuer
        .configured(
            r#"
  claimValidationRules:
  - expression: 'claims.exp - claims.?iat.orValue(claims.exp) <= 86400'
    message: lives too long
  - claim: team
    requiredValue: red
  claimMappings:
    username: {expression: '"corp:" + claims.sub'}
    groups: {expression: 'dyn(claims.groups).map(g, "corp:" + g)'}
    uid: {expression: 'claims.email.split("@")[0]'}
    extra:
    - {key: example.com/team, valueExpression: claims.team}
    - {key: example.com/none, valueExpression: '""'}
  userValidationRules:
  - expression: '!user.username.startsWith("corp:system:")'
    message: reserved
"#,
        )
        .await;

    let mapped = user(&oidc, &issuer.token(|c| c["aud"] = json!(["x", "other"]))).await.unwrap();
    assert_eq!((mapped.name.as_str(), mapped.uid.as_str()), ("corp:alice", "a"));
    assert_eq!(mapped.groups, ["corp:dev", "corp:ops", "system:authenticated"]);
    assert_eq!(mapped.extra, [("example.com/team".to_owned(), vec!["red".to_owned()])].into());

    let reserved = user(&oidc, &issuer.token(|c| c["sub"] = json!("system:root")))
        .await
        .unwrap_err();
    assert!(reserved.ends_with("failed: reserved"), "{reserved}");
    let long = user(&oidc, &issuer.token(|c| c["iat"] = json!(0))).await.unwrap_err();
    assert!(long.ends_with("failed: lives too long"), "{long}");
}

#[tokio::test]
async fn distributed_groups_claims_are_resolved() {
    let issuer = MockIssuer::new(RSA).await;
    let oidc = from_flags(issuer.flags()).await;
    let distributed = issuer.key.sign(&json!({
        "iss": issuer.server.url, "aud": "kuorum", "exp": unix_now() + 600, "groups": ["far"],
    }));
    issuer.server.responses.set_text("/groups", 200, distributed.unwrap());

    let endpoint = format!("{}/groups", issuer.server.url);
    let token = issuer.token(|claims| {
        claims.as_object_mut().unwrap().remove("groups");
        claims["_claim_names"] = json!({"groups": "src"});
        claims["_claim_sources"] = json!({"src": {"endpoint": endpoint, "access_token": "secret"}});
    });
    assert_eq!(user(&oidc, &token).await.unwrap().groups, ["oidc:far", "system:authenticated"]);

    let requests = issuer.server.responses.requests();
    assert!(
        requests
            .iter()
            .any(|r| r.path == "/groups" && r.authorization == "Bearer secret")
    );
}

#[tokio::test]
async fn discovery_verifies_the_issuer() {
    let issuer = MockIssuer::new(RSA).await;
    let document = json!({"issuer": "https://evil.example", "jwks_uri": format!("{}/keys", issuer.server.url)});
    issuer.server.responses.set("/.well-known/openid-configuration", 200, document);

    let oidc = Oidc::new(issuer.flags().spec().unwrap()).unwrap();
    assert_matches!(oidc.authenticate(&issuer.token(|_| {}), 0).await, Err(AuthnError::Undecided(_)));
    assert!(
        oidc.provider
            .discover()
            .await
            .unwrap_err()
            .to_string()
            .contains("issuer did not match")
    );
    assert_eq!(user(&oidc, &issuer.token(|_| {})).await.unwrap_err(), "oidc: authenticator not initialized");

    // The issuer's certificate is not trusted without its CA.
    let untrusted = Oidc::new(Flags { certificate_authority: None, ..issuer.flags() }.spec().unwrap()).unwrap();
    assert_matches!(untrusted.provider.discover().await, Err(super::provider::ProviderError::Fetch { .. }));
}

#[test]
fn configuration_files_are_validated() {
    let issuer = "issuer: {url: 'https://a.example', audiences: [x]}";
    let mappings = "claimMappings: {username: {claim: sub, prefix: ''}}";
    let parse = |body: &str| {
        let file = format!("apiVersion: apiserver.config.k8s.io/v1\nkind: AuthenticationConfiguration\n{body}");
        AuthenticationConfiguration::parse(file.as_bytes(), &["https://own.example".to_owned()])
    };
    assert_eq!(parse(&format!("jwt: [{{{issuer}, {mappings}}}]")).unwrap().jwt.len(), 1);

    for (body, reason) in [
        (
            format!("jwt: [{{{issuer}, {mappings}}}, {{{issuer}, {mappings}}}]"),
            r#"jwt[1].issuer.url: Duplicate value: "https://a.example""#,
        ),
        (format!("jwt: [{{issuer: {{audiences: [x]}}, {mappings}}}]"), "jwt[0].issuer.url: Required value"),
        (format!("jwt: [{{issuer: {{url: 'http://a', audiences: [x]}}, {mappings}}}]"), "URL scheme must be https"),
        (
            format!("jwt: [{{issuer: {{url: 'https://own.example', audiences: [x]}}, {mappings}}}]"),
            "URL must not overlap with disallowed issuers",
        ),
        (
            format!("jwt: [{{issuer: {{url: 'https://a', audiences: [x, z]}}, {mappings}}}]"),
            "audienceMatchPolicy must be MatchAny for multiple audiences",
        ),
        (format!("jwt: [{{issuer: {{url: 'https://a'}}, {mappings}}}]"), "jwt[0].issuer.audiences: Required value"),
        (
            format!("jwt: [{{{issuer}, claimMappings: {{}}}}]"),
            "jwt[0].claimMappings.username: Required value: claim or expression is required",
        ),
        (
            format!("jwt: [{{{issuer}, claimMappings: {{username: {{claim: sub}}}}}}]"),
            "prefix is required when claim is set",
        ),
        (
            format!("jwt: [{{{issuer}, claimMappings: {{username: {{expression: 'user.x'}}}}}}]"),
            "undeclared reference to 'user'",
        ),
        (
            format!("jwt: [{{{issuer}, claimMappings: {{username: {{expression: 'claims.email'}}}}}}]"),
            "claims.email_verified must be used",
        ),
        (
            format!("jwt: [{{{issuer}, {mappings}, userValidationRules: [{{expression: 'true', claim: team}}]}}]"),
            "unknown field \"jwt[0].userValidationRules[0].claim\"",
        ),
        (format!("jwt: [{{{issuer}, {mappings}, extra: 1}}]"), "unknown field \"jwt[0].extra\""),
        (
            "anonymous: {enabled: false, conditions: [{path: /livez}]}".to_owned(),
            "enabled should be set to true when conditions are defined",
        ),
    ] {
        let error = parse(&body).unwrap_err().to_string();
        assert!(error.contains(reason), "{body}: {error}");
    }

    for (expression, is_valid) in [
        ("claims.email // claims.email_verified", false),
        (r#"claims.email + "claims.email_verified""#, false),
        ("(claims) . email", false),
        (r#"claims.?email.orValue("")"#, false),
        (r#"claims.email_verified == true ? claims.email : """#, true),
        (r#"claims.?email_verified.orValue(false) == true ? claims.email : """#, true),
        ("claims.sub // not claims.email", true),
    ] {
        let parsed =
            parse(&format!("jwt: [{{{issuer}, claimMappings: {{username: {{expression: '{expression}'}}}}}}]"));
        let error = parsed
            .err()
            .map(|error| error.to_string().contains("claims.email_verified must be used"));
        assert_eq!(error, (!is_valid).then_some(true), "{expression}");
    }

    let anonymous = parse("anonymous: {enabled: true, conditions: [{path: /livez}]}")
        .unwrap()
        .anonymous
        .unwrap();
    assert_eq!(anonymous, AnonymousSpec { enabled: true, paths: vec!["/livez".to_owned()] });
    let error = AuthenticationConfiguration::parse(b"kind: X", &[])
        .map(drop)
        .unwrap_err()
        .to_string();
    assert!(error.contains("is registered for version"), "{error}");
}

#[tokio::test]
async fn a_minimal_server_is_understood() {
    let server = TestServer::start_minimal(MockResponses::default()).await;
    let issuer = MockIssuer { server, key: SigningKey::from_pem(P256).unwrap() };
    let url = &issuer.server.url;
    let responses = &issuer.server.responses;
    // Go matches the names of these documents' members in any case.
    responses.set("/.well-known/openid-configuration", 200, json!({"Issuer": url, "JWKS_URI": format!("{url}/keys")}));
    responses.set("/keys", 200, json!({"Keys": [issuer.key.public().jwk()]}));
    let mapped = user(&from_flags(issuer.flags()).await, &issuer.token(|_| {})).await.unwrap();
    assert_eq!(mapped.name, format!("{url}#alice"));
}
