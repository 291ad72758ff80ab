//! Tests of EncryptionConfiguration parsing and validation.

use kuorum_apiserver_testing::settings::{assert_fields_have_effects, shape};

use super::*;

fn parse(rules: &str) -> Result<Config, ConfigError> {
    let head = "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\n";
    Config::parse(format!("{head}{rules}").as_bytes())
}

const KEY32: &str = "MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNDU2Nzg5MDE=";

#[test]
fn providers_and_wildcard_rules_are_parsed() {
    let config = parse(&format!(
        "resources:
- resources: [secrets, configmaps, deployments.apps]
  providers:
  - aescbc: {{keys: [{{name: key1, secret: {KEY32}}}, {{name: key2, secret: AAAAAAAAAAAAAAAAAAAAAA==}}]}}
  - aesgcm: {{keys: [{{name: key1, secret: {KEY32}}}]}}
  - secretbox: {{keys: [{{name: key1, secret: {KEY32}}}]}}
  - kms: {{apiVersion: v2, name: vault, endpoint: unix:///run/kms.sock, timeout: 1s500ms}}
  - identity: {{}}
- resources: ['*.batch', '*.*']
  providers: [identity: {{}}]
"
    ));
    // `*.*` overlaps `*.batch` in one list.
    assert!(config.unwrap_err().to_string().contains("overlapping resources"));

    let config = parse(&format!(
        "resources:
- resources: [secrets]
  providers:
  - kms: {{apiVersion: v2, name: vault, endpoint: unix:///@abstract, timeout: 1s500ms}}
  - secretbox: {{keys: [{{name: key1, secret: {KEY32}}}]}}
- resources: ['*.*']
  providers: [identity: {{}}]
"
    ))
    .unwrap();
    assert_eq!(config.rules.len(), 2);

    let ProviderConfig::Kms(kms) = &config.rules[0].providers[0] else {
        panic!("{config:?}")
    };
    assert_eq!((kms.socket.as_str(), kms.timeout), ("@abstract", Duration::from_millis(1500)));
    assert!(!format!("{config:?}").contains(KEY32));
}

#[test]
fn resource_patterns_match_by_group_and_resource() {
    // pattern, group, resource, whether it matches
    let table = [
        ("secrets", "", "secrets", true),
        ("secrets", "", "configmaps", false),
        ("secrets", "example.com", "secrets", false),
        ("deployments.apps", "apps", "deployments", true),
        ("foos.example.com", "example.com", "foos", true),
        ("*.apps", "apps", "statefulsets", true),
        ("*.apps", "", "pods", false),
        ("*.", "", "pods", true),
        ("*.", "apps", "deployments", false),
        ("*.*", "", "pods", true),
        ("*.*", "example.com", "foos", true),
    ];

    for (pattern, group, resource, want) in table {
        assert_eq!(ResourcePattern::parse(pattern).matches(group, resource), want, "{pattern} on {resource}.{group}");
    }
}

#[test]
fn errors_are_reported_without_key_material() {
    let keys = |secret: &str| {
        format!("resources: [{{resources: [secrets], providers: [aescbc: {{keys: [{{name: k, secret: {secret}}}]}}]}}]")
    };

    let kms = |fields: &str| format!("resources: [{{resources: [secrets], providers: [kms: {{{fields}}}]}}]");
    let resources = |list: &str| format!("resources: [{{resources: {list}, providers: [identity: {{}}]}}]");
    let table = [
        (String::new(), "resources: Required value: at least one resources is required"),
        ("resources: [{resources: [secrets]}]".to_owned(), "resources[0].providers: Required value"),
        ("resources: [{providers: [identity: {}]}]".to_owned(), "resources[0].resources: Required value"),
        ("resources: [{resources: [a], providers: [{}]}]".to_owned(), "any of the expected providers"),
        (
            "resources: [{resources: [a], providers: [{identity: {}, aescbc: {keys: []}}]}]".to_owned(),
            "more than one provider specified in a single element",
        ),
        (keys("c2hvcnQ="), "secret is not of the expected length, got 5, expected one of [16 24 32]"),
        (keys("'%%%'"), "\"REDACTED\": secrets must be base64 encoded"),
        (keys("''"), "secret is a mandatory field for a key"),
        (
            "resources: [{resources: [a], providers: [secretbox: {keys: []}]}]".to_owned(),
            "at least one keys is required",
        ),
        (kms("apiVersion: v2, name: a, endpoint: 'http://x'"), "unsupported scheme \"http\""),
        (kms("apiVersion: v2, name: a"), "endpoint is a mandatory field for a kms"),
        (kms("apiVersion: v2, name: 'a:b', endpoint: 'unix:///s'"), "must not contain ':'"),
        (kms("apiVersion: v2, name: a, endpoint: 'unix:///s', cachesize: 5"), "cachesize is not supported in v2"),
        (kms("apiVersion: v2, name: a, endpoint: 'unix:///s', timeout: 0s"), "timeout should be a positive value"),
        (kms("name: a, endpoint: 'unix:///s'"), "unsupported apiVersion v1"),
        (resources("[Secrets]"), "capital letters"),
        (resources("['*']"), "use '*.'"),
        (resources("[events.events.k8s.io]"), "Use 'events' instead"),
        (resources("[ingresses.extensions]"), "'extensions' group has been removed"),
        (resources("['secrets.*']"), "across groups"),
        (resources("[secrets, secrets]"), "cannot be specified multiple times"),
        (resources("[secrets, '*.']"), "overlapping resources"),
        (
            "resources: [{resources: ['*.*'], providers: [identity: {}]}, {resources: [secrets], providers: [identity: {}]}]"
                .to_owned(),
            "resource \"secrets\" is masked by earlier rule \"*.*\"",
        ),
        ("resources: []\nunknown: 1".to_owned(), "unknown field \"unknown\""),
        (keys("c2hvcnQ=, nam: a"), "unknown field \"resources[0].providers[0].aescbc.keys[0].nam\""),
        ("resources: []\nresources: []".to_owned(), "already set in map"),
    ];

    for (text, want) in table {
        let message = parse(&text).unwrap_err().to_string();
        assert!(message.contains(want), "{text}: {message}");
        assert!(!message.contains("c2hvcnQ=") && !message.contains("%%%"), "{message}");
    }
    assert!(Config::parse(b"").unwrap_err().to_string().contains("is empty"));
    assert!(
        Config::parse(b"kind: Pod\napiVersion: v1")
            .unwrap_err()
            .to_string()
            .contains("no kind \"Pod\"")
    );
}

#[test]
fn legacy_kind_and_file_encodings_are_accepted() {
    let old = format!(
        "kind: EncryptionConfig\napiVersion: v1\nresources:\n  - resources:\n      - secrets\n    providers:\n      - aescbc:\n          keys:\n            - name: key1\n              secret: |\n                {}\n                {}\n      - identity: {{}}\n",
        &KEY32[..20],
        &KEY32[20..]
    );
    let marked = format!("\u{feff}{}", old.replace('\n', "\r\n"));
    let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for text in [old.as_bytes(), marked.as_bytes(), &utf16] {
        assert_eq!(Config::parse(text).unwrap().rules[0].providers.len(), 2);
    }

    for (version, kind) in
        [("v1", "EncryptionConfiguration"), ("apiserver.config.k8s.io/v1", "EncryptionConfig"), ("", "")]
    {
        let text = format!("apiVersion: {version}\nkind: {kind}\nresources: []\n");
        assert!(
            Config::parse(text.as_bytes())
                .unwrap_err()
                .to_string()
                .contains("is registered for"),
            "{version} {kind}"
        );
    }
}

#[test]
fn every_field_has_an_effect() {
    let example = |secret: &str| {
        let keys = format!("{{keys: [{{name: a, secret: {}=}}]}}", secret.repeat(43));
        format!(
            "{{apiVersion: apiserver.config.k8s.io/v1, kind: EncryptionConfiguration, resources: [{{resources: [secrets],
              providers: [{{aesgcm: {keys}}}, {{aescbc: {keys}}}, {{secretbox: {keys}}}, {{identity: {{}}}},
                {{kms: {{apiVersion: v2, name: a, endpoint: 'unix:///a', timeout: 1s, cachesize: null}}}}]}}]}}"
        )
    };
    let mut shape = shape::<ConfigFile>();

    // KMS v2 has no cache, so a file cannot have this field.
    let error = Config::parse(example("A").replace("null", "1").as_bytes())
        .map(drop)
        .unwrap_err()
        .to_string();
    assert!(error.contains("cachesize is not supported in v2"), "{error}");

    shape
        .pointer_mut("/resources/0/providers/0/kms")
        .unwrap()
        .as_object_mut()
        .unwrap()
        .remove("cachesize");
    assert_fields_have_effects(&shape, &[&example("A"), &example("E")], |document| {
        let config = Config::parse(document.to_string().as_bytes()).ok()?;
        let keys = config
            .rules
            .iter()
            .flat_map(|rule| &rule.providers)
            .flat_map(|provider| match provider {
                ProviderConfig::Keys { keys, .. } => keys.as_slice(),
                _ => &[],
            });
        Some(format!("{config:?} {:?}", keys.map(|key| key.nonce_key.fingerprint()).collect::<Vec<_>>()))
    });
}
