//! Tests of encryption and decryption with configured providers.

use super::*;

const SECRETS: &str = "/registry/core/secrets/";
const KEY: &[u8] = b"/registry/core/secrets/default/s";
const PLAIN: &[u8] = b"\x01\0\0\0\0{}";
const A: &str = "MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNDU2Nzg5MDE=";
const B: &str = "YWJjZGVmZ2hpamtsbW5vcHFyc3R1dnd4eXphYmNkZWY=";

fn transformers(key_tags: &Arc<KeyTags>, rules: &str) -> Transformers {
    let text = format!("apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\nresources:\n{rules}");
    Transformers::new(Config::parse(text.as_bytes()).unwrap(), key_tags, &Default::default())
}

fn secrets(key_tags: &Arc<KeyTags>, providers: &str) -> Transformers {
    transformers(key_tags, &format!("- {{resources: [secrets], providers: [{providers}]}}"))
}

fn keys(algorithm: &str, names: &[(&str, &str)]) -> String {
    let keys: Vec<String> = names
        .iter()
        .map(|(name, secret)| format!("{{name: {name}, secret: {secret}}}"))
        .collect();
    format!("{{{algorithm}: {{keys: [{}]}}}}", keys.join(", "))
}

#[test]
fn rules_for_the_same_resource_add_up() {
    let key_tags = Arc::default();
    let old = keys("aescbc", &[("old", A)]);
    let new = keys("aesgcm", &[("new", B)]);
    let encrypted = Bytes::from(secrets(&key_tags, &old).encrypt(SECRETS, KEY, PLAIN).unwrap().unwrap());
    let rules = [new, old].map(|provider| format!("- {{resources: [secrets], providers: [{provider}]}}\n"));
    let both = transformers(&key_tags, &rules.concat());
    assert_eq!(both.decrypt(SECRETS, KEY, &encrypted).unwrap().0.unwrap(), PLAIN);
    assert!(
        both.encrypt(SECRETS, KEY, PLAIN)
            .unwrap()
            .unwrap()
            .starts_with(b"k8s:enc:aesgcm:v1:new:")
    );
}

#[test]
fn first_provider_encrypts_and_all_providers_decrypt() {
    let key_tags = Arc::new(KeyTags::default());
    for (algorithm, prefix) in [
        ("aescbc", "k8s:enc:aescbc:v1:one:"),
        ("aesgcm", "k8s:enc:aesgcm:v1:one:"),
        ("secretbox", "k8s:enc:secretbox:v1:one:"),
    ] {
        let old = secrets(&key_tags, &format!("{}, {{identity: {{}}}}", keys(algorithm, &[("one", A)])));
        let encrypted = Bytes::from(old.encrypt(SECRETS, KEY, PLAIN).unwrap().unwrap());
        assert!(encrypted.starts_with(prefix.as_bytes()), "{encrypted:?}");

        let (plain, key_tag) = old.decrypt(SECRETS, KEY, &encrypted).unwrap();
        assert_eq!(plain.unwrap(), PLAIN);
        assert!(!old.is_stale(SECRETS, key_tag));
        // Values from before encryption was enabled are readable, and stale.
        let (plain, plaintext_tag) = old.decrypt(SECRETS, KEY, &Bytes::from_static(PLAIN)).unwrap();
        assert!(plain.is_none() && old.is_stale(SECRETS, plaintext_tag));

        // Key rotation: the new key comes first.
        let new = secrets(&key_tags, &keys(algorithm, &[("two", B), ("one", A)]));
        let (plain, key_tag) = new.decrypt(SECRETS, KEY, &encrypted).unwrap();
        assert_eq!(plain.unwrap(), PLAIN);
        assert!(new.is_stale(SECRETS, key_tag));

        // Without the identity provider, plaintext values are rejected.
        assert_eq!(
            new.decrypt(SECRETS, KEY, &Bytes::from_static(PLAIN)).unwrap_err(),
            TransformError::NoMatchingPrefix
        );

        // Disable encryption again.
        let off = secrets(&key_tags, &format!("{{identity: {{}}}}, {}", keys(algorithm, &[("one", A)])));
        assert!(off.encrypt(SECRETS, KEY, PLAIN).unwrap().is_none());
        let (plain, key_tag) = off.decrypt(SECRETS, KEY, &encrypted).unwrap();
        assert_eq!(plain.unwrap(), PLAIN);
        assert!(off.is_stale(SECRETS, key_tag) && !off.is_stale(SECRETS, KeyTag::PLAIN));
    }
}

#[test]
fn key_rotation_is_detected_if_both_keys_have_the_same_name() {
    let key_tags = Arc::new(KeyTags::default());
    let old = secrets(&key_tags, &keys("aesgcm", &[("one", A)]));
    let new = secrets(&key_tags, &keys("aesgcm", &[("one", B), ("one", A)]));
    for (writer, is_stale) in [(&old, true), (&new, false)] {
        let encrypted = Bytes::from(writer.encrypt(SECRETS, KEY, PLAIN).unwrap().unwrap());
        let (_, key_tag) = new.decrypt(SECRETS, KEY, &encrypted).unwrap();
        assert_eq!(new.is_stale(SECRETS, key_tag), is_stale);
    }
}

#[test]
fn key_rotation_is_detected_after_the_tags_are_exhausted() {
    let key_tags = Arc::new(KeyTags::default());
    for i in 0..u8::MAX {
        key_tags.tag_for(&i.to_string());
    }

    let old = secrets(&key_tags, &keys("aesgcm", &[("one", A)]));
    let encrypted = Bytes::from(old.encrypt(SECRETS, KEY, PLAIN).unwrap().unwrap());
    let new = secrets(&key_tags, &keys("aesgcm", &[("two", B), ("one", A)]));
    let (_, key_tag) = new.decrypt(SECRETS, KEY, &encrypted).unwrap();
    assert_eq!(key_tag, KeyTag::OTHER);
    assert!(new.is_stale(SECRETS, key_tag));
}

#[test]
fn decryption_errors_match_kubernetes() {
    let key_tags = Arc::new(KeyTags::default());
    let encrypt =
        |providers: &str| Bytes::from(secrets(&key_tags, providers).encrypt(SECRETS, KEY, PLAIN).unwrap().unwrap());
    let gcm = encrypt(&keys("aesgcm", &[("one", A)]));
    let boxed = encrypt(&keys("secretbox", &[("one", A)]));
    let error_for =
        |providers: &str, stored: &Bytes| secrets(&key_tags, providers).decrypt(SECRETS, KEY, stored).unwrap_err();

    // providers, stored value, expected error
    let table = [
        (keys("aesgcm", &[("two", B)]), &gcm, "no matching key was found for the provided AES transformer"),
        (keys("aesgcm", &[("one", B)]), &gcm, "cipher: message authentication failed"),
        (keys("secretbox", &[("two", B)]), &boxed, "no matching key was found for the provided Secretbox transformer"),
        (keys("secretbox", &[("one", B)]), &boxed, "output array was not large enough for encryption"),
        (keys("aescbc", &[("one", A)]), &gcm, "no matching prefix found"),
        ("{identity: {}}".to_owned(), &gcm, "identity transformer tried to read encrypted data"),
    ];
    for (providers, stored, want) in table {
        assert_eq!(error_for(&providers, stored).to_string(), want, "{providers}");
    }

    // A value moved to another store key fails to decrypt.
    let moved =
        secrets(&key_tags, &keys("aesgcm", &[("one", A)])).decrypt(SECRETS, b"/registry/core/secrets/default/t", &gcm);
    assert_eq!(moved.unwrap_err().to_string(), "cipher: message authentication failed");

    // So does an encrypted value of a resource without a rule.
    let elsewhere = secrets(&key_tags, &keys("aesgcm", &[("one", A)])).decrypt("/registry/core/pods/", KEY, &gcm);
    assert_eq!(elsewhere.unwrap_err(), TransformError::IdentityReadEncrypted);
    // With two providers of one algorithm, the second is tried if the first fails.
    let both = format!("{}, {}", keys("aesgcm", &[("one", B)]), keys("aesgcm", &[("one", A)]));
    assert!(secrets(&key_tags, &both).decrypt(SECRETS, KEY, &gcm).is_ok());
}

#[test]
fn most_specific_rule_wins() {
    let key_tags = Arc::new(KeyTags::default());
    let all = transformers(
        &key_tags,
        &format!(
            "- {{resources: [secrets, deployments.apps], providers: [{}]}}
- {{resources: ['*.apps'], providers: [{}]}}
- {{resources: [events], providers: [identity: {{}}]}}
- {{resources: ['*.*'], providers: [{}]}}",
            keys("aesgcm", &[("some", A)]),
            keys("aesgcm", &[("apps", A)]),
            keys("aesgcm", &[("all", A)]),
        ),
    );

    // store prefix, name of the encrypting key
    let table = [
        ("/registry/core/secrets/", Some("some")),
        ("/registry/apps/deployments/", Some("some")),
        ("/registry/apps/statefulsets/", Some("apps")),
        ("/registry/core/pods/", Some("all")),
        ("/registry/example.com/foos/", Some("all")),
        ("/registry/core/events/", None),
        // The front-ends' internal keys are not a resource.
        ("/registry/kuorum/nodeports/", None),
    ];

    for (prefix, want) in table {
        let encrypted = all.encrypt(prefix, KEY, PLAIN).unwrap();
        let name = encrypted
            .as_deref()
            .map(|s| String::from_utf8_lossy(&s[18..]).split(':').next().unwrap().to_owned());
        assert_eq!(name.as_deref(), want, "{prefix}");
    }
}

#[test]
fn ever_new_resources_do_not_grow_the_cache_of_providers() {
    let transformers = secrets(&Arc::default(), &keys("aesgcm", &[("one", A)]));
    for number in 0..2 * RESOLVED_MAX {
        assert!(
            transformers
                .providers(&format!("/registry/example.com/kind{number}/"))
                .is_none()
        );
        assert!(transformers.providers(SECRETS).is_some());
    }
    assert!(transformers.resolved.read().len() <= RESOLVED_MAX);
}
