//! Tests that edits keep every value readable, on chosen and on generated files.

use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use super::*;
use crate::transformers::Transformers;

const A: &str = "MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNDU2Nzg5MDE=";
const B: &str = "YWJjZGVmZ2hpamtsbW5vcHFyc3R1dnd4eXphYmNkZWY=";
const HEAD: &str = "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\nresources:\n";
const VAULT: &str = "{kms: {apiVersion: v2, name: vault, endpoint: 'unix:///run/kms.sock', timeout: 5s}}";

fn file(rules: &[(&str, &[&str])]) -> KeyFile {
    let line = |(resources, providers): &(&str, &[&str])| {
        format!("- {{resources: [{resources}], providers: [{}]}}\n", providers.join(", "))
    };
    KeyFile::parse(format!("{HEAD}{}", rules.iter().map(line).collect::<String>()).as_bytes()).unwrap()
}

fn key(algorithm: &str, name: &str, secret: &str) -> String {
    format!("{{{algorithm}: {{keys: [{{name: {name}, secret: {secret}}}]}}}}")
}

/// Lists the keys of each rule.
fn summary(file: &KeyFile) -> Vec<String> {
    let line = |rule: &crate::keyring::KeyringRule| {
        let resources = Vec::from_iter(rule.resources.iter().map(ToString::to_string));
        let keys = Vec::from_iter(rule.keys.iter().map(ToString::to_string));
        format!("{} {}", resources.join(","), keys.join(" "))
    };
    file.keyring.rules.iter().map(line).collect()
}

fn error(result: Result<KeyFile, EditError>) -> String {
    result.map(drop).unwrap_err().to_string()
}

#[test]
fn a_new_key_can_have_another_algorithm() {
    let before = file(&[("secrets", &[&key("aescbc", "old", A)])]);
    let added = before.add_key("new", &[], Some(Algorithm::Secretbox)).unwrap();
    assert_eq!(summary(&added), ["secrets aescbc:v1:old secretbox:v1:new"]);
}

#[test]
fn only_a_key_that_encrypts_in_no_rule_is_removed() {
    let [old, new] = [key("aescbc", "old", A), key("secretbox", "new", B)];
    let before = file(&[("secrets", &[&new, &old, "{identity: {}}"]), ("configmaps", &[VAULT, &new, &old])]);
    let removed = before.remove_key("old").unwrap().remove_key("identity").unwrap();
    assert_eq!(summary(&removed), ["secrets secretbox:v1:new", "configmaps kms:v2:vault secretbox:v1:new"]);

    assert!(error(before.remove_key("new")).contains("is the first provider of a rule"));
    assert!(error(removed.remove_key("old")).contains("there is no key or provider"));
}

#[test]
fn a_rotation_keeps_algorithms_exemptions_and_kms_rules() {
    let old = key("aesgcm", "old", A);
    let before = file(&[("events", &["identity: {}"]), ("secrets", &[VAULT]), ("'*.*'", &[&old])]);
    let added = before.add_key("new", &[], None).unwrap();
    assert_eq!(summary(&added), ["events identity", "secrets kms:v2:vault", "*.* aesgcm:v1:old aesgcm:v1:new"]);

    let rotated = added.rotate_to("new").unwrap();
    assert_eq!(summary(&rotated)[2], "*.* aesgcm:v1:new aesgcm:v1:old");
    assert_eq!(rotated.rotate_to("new").unwrap().text(), rotated.text());
    assert!(rotated.text().contains(r#""timeout":"5s""#));

    let chosen = before.add_key("new", &[ResourcePattern::parse("secrets")], None).unwrap();
    assert_eq!(summary(&chosen)[1..], ["secrets kms:v2:vault secretbox:v1:new", "*.* aesgcm:v1:old"]);
}

#[test]
fn impossible_edits_name_their_cause() {
    let kms = file(&[("secrets", &[VAULT])]);
    assert!(error(kms.add_key("new", &[], None)).ends_with("name the --resources"));
    assert!(error(kms.add_key("new", &[ResourcePattern::parse("pods")], None)).starts_with("no rule lists pods"));
    assert!(error(kms.rotate_to("new")).starts_with(r#"there is no key or provider named "new""#));

    let namesake = file(&[("secrets", &[&VAULT.replace("kms.sock", "other.sock")])]);
    assert!(error(kms.adopt(&namesake)).contains("duplicate KMS provider name vault"));
    let twins = file(&[("secrets", &[&key("aesgcm", "one", A), &key("aesgcm", "one", B)])]);
    assert!(error(twins.rotate_to("one")).starts_with("a rule has different keys named"));
    let [own, saved] = [A, B].map(|secret| file(&[("secrets", &[&key("aescbc", "key1", secret)])]));
    assert!(error(own.adopt(&saved)).starts_with(r#"there are two aescbc keys named "key1""#));

    for further in [twins.text(), twins.text().replace("  -", "\t-")] {
        let two_documents = format!("{}---\n{further}", kms.text());
        assert!(error(KeyFile::parse(two_documents.as_bytes())).contains("a further YAML document"));
    }
}

#[test]
fn a_mistyped_file_does_not_put_its_key_into_the_error() {
    let url_safe = format!("secret:{}-{}_{}", &A[..14], &A[15..28], &A[29..]);
    for mistake in
        [url_safe, format!("secret:{A}"), A.to_owned(), format!("secret: *{A}"), format!("secret: !!int {A}")]
    {
        let text = format!("{HEAD}- {{resources: [secrets], providers: [aesgcm: {{keys: [{{name: a, {mistake}}}]}}]}}");
        let error = KeyFile::parse(text.as_bytes()).map(drop).unwrap_err();
        let message = format!("{error} {error:?}");
        assert!(!message.contains(&A[..12]), "{message}");
    }
}

#[test]
fn adoption_adds_namesakes_and_further_resources_only_for_reading() {
    let own = file(&[("secrets", &[&key("aesgcm", "one", A)])]);
    let saved = file(&[("secrets, configmaps", &[&key("aesgcm", "one", B)])]);
    assert_eq!(
        summary(&own.adopt(&saved).unwrap()),
        ["secrets aesgcm:v1:one aesgcm:v1:one", "configmaps identity aesgcm:v1:one"]
    );

    let keyless = KeyFile::without_keys(vec![ResourcePattern::parse("secrets")]).unwrap();
    assert_eq!(summary(&file(&[("'*.*'", &[VAULT])]).adopt(&keyless).unwrap()), ["*.* kms:v2:vault identity"]);
}

/// The patterns of generated files, in an order in which none is masked.
const PATTERNS: [&str; 6] = ["secrets", "configmaps", "deployments.apps", "*.apps", "*.", "*.*"];
/// A resource for each of [`PATTERNS`].
const RESOURCES: [&str; 6] =
    ["core/secrets", "core/configmaps", "apps/deployments", "apps/daemonsets", "core/pods", "batch/jobs"];

fn generate_provider(random: &mut StdRng) -> Value {
    let generate_key = |random: &mut StdRng| {
        let name = ["key1", "key2", "yes", "1.10", "a: #\"b\"", "schlüssel"]
            .choose(random)
            .unwrap();
        json!({"name": name, "secret": BASE64_STANDARD.encode([random.random_range(0..4_u8); 32])})
    };
    let keys: Vec<Value> = (0..random.random_range(1..4)).map(|_| generate_key(random)).collect();
    match *["identity", "aesgcm", "aescbc", "secretbox"].choose(random).unwrap() {
        "identity" => json!({"identity": {}}),
        algorithm => json!({algorithm: {"keys": keys}}),
    }
}

/// Returns a valid file, as one of several tools would save it.
fn generate(random: &mut StdRng) -> String {
    loop {
        let mut rules = Vec::new();
        for _ in 0..random.random_range(1..4) {
            let resources = Vec::from_iter(PATTERNS.iter().filter(|_| random.random_bool(0.3)));
            let providers = Vec::from_iter((0..random.random_range(1..4)).map(|_| generate_provider(random)));
            rules.push(json!({"resources": resources, "providers": providers}));
        }

        let value =
            json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration", "resources": rules});
        let block = yaml::write(&yaml::to_json(value.to_string().as_bytes()).unwrap().value);
        let text = match random.random_range(0..6) {
            0 => value.to_string(),
            1 => format!("\u{feff}{value:#}"),
            2 => format!("---\r\n# A comment.\r\n{}", block.replace('\n', "\r\n")),
            3 => block.replace("\n ", "\n     ").replace("\n-", "\n    -"),
            4 => block.trim_end().to_owned(),
            _ => block,
        };
        if KeyFile::parse(text.as_bytes()).is_ok_and(|file| file.cbc_namesake().is_none()) {
            return text;
        }
    }
}

fn front_end(text: &str) -> Transformers {
    Transformers::new(Config::parse(text.as_bytes()).unwrap(), &Arc::default(), &Default::default())
}

/// Returns what a front-end could have stored with each of the keys in `text`, by the resource's prefix.
fn stored_values(text: &str) -> Vec<(String, Bytes)> {
    let file = KeyFile::parse(text.as_bytes()).unwrap();
    let mut values = Vec::new();
    for (pattern, resource) in PATTERNS.into_iter().zip(RESOURCES) {
        let prefix = format!("/registry/{resource}/");
        for entry in file.entries_for(&ResourcePattern::parse(pattern)) {
            let rule = Rule {
                resources: vec![ResourcePattern::parse("*.*")],
                entries: vec![entry],
            };
            let stored = front_end(&Format::Json.write(&[rule]))
                .encrypt(&prefix, b"key", b"value")
                .unwrap();
            values.push((prefix.clone(), Bytes::from(stored.unwrap_or(b"value".into()))));
        }
    }
    values
}

#[test]
fn no_sequence_of_edits_drops_a_key() {
    let seeds = std::env::var("KUORUM_SEED").map_or(0..100, |seed| {
        let seed: u64 = seed.parse().unwrap();
        seed..seed + 1
    });
    for seed in seeds {
        println!("KUORUM_SEED={seed}");
        let random = &mut StdRng::seed_from_u64(seed);
        let mut text = generate(random);
        let mut stored = stored_values(&text);
        assert!(
            stored
                .iter()
                .all(|(prefix, value)| front_end(&text).decrypt(prefix, b"key", value).is_ok())
        );

        for step in 0..4 {
            let before = KeyFile::parse(text.as_bytes()).unwrap();
            let name = format!("new-{step}");
            let mut after = if random.random() {
                let saved = generate(random);
                let saved_values = stored_values(&saved);
                let saved = KeyFile::parse(saved.as_bytes()).unwrap();
                let after = match before.adopt(&saved) {
                    Err(EditError::CbcNamesakes(_)) => continue,
                    after => after.unwrap(),
                };
                stored.extend(saved_values);
                assert_eq!(after.adopt(&saved).unwrap().text(), after.text());
                after
            } else {
                before.add_key(&name, &[before.rules[0].resources[0].clone()], None).unwrap()
            };
            assert_eq!(after.keyring.other_write_key(&before.keyring), None);

            if after.has_name(&name) {
                after = after.rotate_to(&name).unwrap();
                assert!(after.keyring.write_key(&before.rules[0].resources[0]).provider.ends_with(&name));
            }
            text = after.text();
            stored.extend(stored_values(&text));

            let front_end = front_end(&text);
            for (prefix, value) in &stored {
                let (plaintext, _) = front_end.decrypt(prefix, b"key", value).unwrap();
                assert_eq!(plaintext.as_deref().unwrap_or(value), b"value");
            }
        }
    }
}
