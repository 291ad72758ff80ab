//! How unusual claims are validated. The expected results are those of kube-apiserver 1.34.3.

use super::*;

const MAPPINGS: &str = "  claimMappings:
    username: {claim: email, prefix: 'p:'}
    groups: {claim: groups, prefix: 'g:'}
    uid: {claim: team}
  claimValidationRules: [{claim: zone, requiredValue: ''}]";

fn token_with(issuer: &MockIssuer, changes: &Value) -> String {
    issuer.token(|claims| {
        claims["zone"] = json!("");
        for (name, value) in changes.as_object().unwrap() {
            claims[name] = value.clone();
        }
    })
}

#[tokio::test]
async fn unusual_claims_that_are_accepted() {
    let issuer = MockIssuer::new(P256).await;
    let oidc = issuer.configured(MAPPINGS).await;
    let now = unix_now();
    for changes in [
        json!({"nbf": now + 60}),
        json!({"nbf": null, "sub": null, "nonce": null, "zone": null, "azp": 5}),
        json!({"iat": now + 900}),
        json!({"iat": "1e10", "exp": (now + 900).to_string()}),
        json!({"aud": ["kuorum", null]}),
        json!({"_claim_names": {"other": "s"}, "_claim_sources": {"s": null}}),
    ] {
        assert_eq!(user(&oidc, &token_with(&issuer, &changes)).await.unwrap().name, "p:a@example.com", "{changes}");
    }

    let nulls = json!({"email": null, "groups": ["a", null], "team": null});
    let mapped = user(&oidc, &token_with(&issuer, &nulls)).await.unwrap();
    assert_eq!((mapped.name.as_str(), mapped.uid.as_str()), ("p:", ""));
    assert_eq!(mapped.groups, ["g:a", "g:", "system:authenticated"]);
}

#[tokio::test]
async fn unusual_claims_that_are_rejected() {
    let issuer = MockIssuer::new(P256).await;
    let oidc = issuer.configured(MAPPINGS).await;
    let now = unix_now();
    for (changes, reason) in [
        (json!({"nbf": now + 200}), "before the nbf"),
        (json!({"NBF": now + 200}), "before the nbf"),
        (json!({"exp": -1e30}), "token is expired"),
        (json!({"exp": null}), "exp has the wrong type"),
        (json!({"exp": i64::MAX}), "exp has the wrong type"),
        (json!({"exp": format!(" {}", now + 900)}), "exp has the wrong type"),
        (json!({"iat": null}), "iat has the wrong type"),
        (json!({"iat": "today"}), "iat has the wrong type"),
        (json!({"aud": ["kuorum", 5]}), "aud has the wrong type"),
        (json!({"aud": null}), "expected audience"),
        (json!({"sub": 5}), "sub has the wrong type"),
        (json!({"nonce": 5}), "nonce has the wrong type"),
        (json!({"at_hash": []}), "at_hash has the wrong type"),
        (json!({"_claim_sources": {"s": {"endpoint": 5}}}), "_claim_sources has the wrong type"),
        (json!({"_claim_names": {"other": "s"}, "_claim_sources": {}}), "source does not exist"),
        (json!({"_claim_names": {"other": ""}, "_claim_sources": {"": {}}}), "failed to obtain source"),
        (json!({"email": 5}), "parse username claims"),
        (json!({"email_verified": null}), "email not verified"),
        (json!({"email_verified": "true"}), "not a bool"),
        (json!({"groups": ["a", 5]}), "parse groups claim"),
        (json!({"zone": false}), "parse claim zone"),
    ] {
        let error = user(&oidc, &token_with(&issuer, &changes)).await.unwrap_err();
        assert!(error.contains(reason), "{changes}: {error}");
    }
}

#[tokio::test]
async fn expressions_see_numbers_as_doubles_and_may_escape_names() {
    let issuer = MockIssuer::new(P256).await;
    let token = token_with(&issuer, &json!({"n": 1_234_567, "a.b": "v", "o": {"c-d": "w", "namespace": "z"}}));
    for (expression, name) in [
        ("string(claims.n)", "1.234567e+06"),
        ("string(int(claims.n + 1.0))", "1234568"),
        ("claims.a__dot__b + claims.o.c__dash__d + claims.o.__namespace__", "vwz"),
    ] {
        let oidc = issuer
            .configured(&format!("  claimMappings: {{username: {{expression: '{expression}'}}}}"))
            .await;
        assert_eq!(user(&oidc, &token).await.unwrap().name, name);
    }
}
