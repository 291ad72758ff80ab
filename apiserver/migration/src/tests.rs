//! Tests of whole imports and exports, between stores in memory.

use std::assert_matches;
use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use kuorum_encryption::Reencryptor;
use kuorum_encryption::cipher::Cipher;
use kuorum_proto::Record;
use kuorum_schema::{Value, json};

use crate::report::{KeyGroups, Reason};
use crate::{Error, Import, Options, Override, Records, Report, Sink, Source, export};

const KEY: &[u8] = b"01234567890123456789012345678901";
const KEYS: &str = "{keys: [{name: k, secret: MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNDU2Nzg5MDE=}]}";
const GCM_PREFIX: &[u8] = b"k8s:enc:aesgcm:v1:k:";

#[derive(Debug, Default, PartialEq)]
struct Store(BTreeMap<Bytes, Record>);

impl Store {
    /// Adds a key at the next revision.
    fn with(mut self, key: &str, value: impl Into<Bytes>) -> Self {
        let key = Bytes::from(key.to_owned());
        let revision = self.revision() + 1;
        let record = Record {
            key,
            value: value.into(),
            create_revision: 1,
            mod_revision: revision,
            version: 2,
            ttl_seconds: 0,
        };
        self.put(&record).unwrap();
        self
    }

    fn keys(&self) -> Vec<&str> {
        self.0.keys().map(|key| std::str::from_utf8(key).unwrap()).collect()
    }

    fn get(&self, key: &str) -> &Record {
        self.0
            .get(key.as_bytes())
            .unwrap_or_else(|| panic!("{key} is not in {:?}", self.keys()))
    }

    fn object(&self, key: &str) -> Value {
        serde_json::from_slice(kuorum_cache::value::unpack(&self.get(key).value).unwrap().1).unwrap()
    }

    fn imported(&self, options: Options) -> Result<(Store, Report), Error> {
        let mut result = Store::default();
        Import { source: self, overrides: Vec::new() }
            .run(options, &mut result)
            .map(|report| (result, report))
    }

    fn exported(&self, options: Options) -> Result<(Store, Report), Error> {
        let mut result = Store::default();
        export(self, options, &mut result).map(|report| (result, report))
    }
}

impl Source for Store {
    fn revision(&self) -> u64 {
        self.0.values().map(|record| record.mod_revision).max().unwrap_or(1)
    }

    fn records(&self, prefix: &[u8]) -> Records<'_> {
        let prefix = prefix.to_vec();
        Box::new(
            self.0
                .values()
                .filter(move |record| record.key.starts_with(&prefix))
                .cloned()
                .map(Ok),
        )
    }
}

impl Sink for Store {
    fn check(&self, record: &Record) -> Result<(), String> {
        if record.value.len() > 10_000 {
            Err("too large".to_owned())
        } else {
            Ok(())
        }
    }

    fn put(&mut self, record: &Record) -> io::Result<()> {
        assert!(self.0.insert(record.key.clone(), record.clone()).is_none(), "{:?} is written twice", record.key);
        Ok(())
    }
}

fn options(prefix: &str) -> Options {
    Options {
        prefix: prefix.parse().unwrap(),
        encryption: Reencryptor::without_keys(),
        on_unreadable: crate::OnUnreadable::Stop,
    }
}

fn encrypting(prefix: &str, resource: &str, providers: &str) -> Options {
    let file = tempfile::NamedTempFile::new().unwrap();
    let header = "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration";
    std::fs::write(&file, format!("{header}\nresources: [{{resources: ['{resource}'], providers: [{providers}]}}]"))
        .unwrap();
    Options {
        encryption: Reencryptor::load(file.path()).unwrap(),
        ..options(prefix)
    }
}

fn object(api_version: &str, kind: &str, name: &str, mut fields: Value) -> String {
    fields["apiVersion"] = api_version.into();
    fields["kind"] = kind.into();
    fields["metadata"] = json!({"name": name, "uid": name, "creationTimestamp": "2020-01-01T00:00:00Z"});
    fields.to_string()
}

fn core(kind: &str, name: &str) -> String {
    object("v1", kind, name, json!({}))
}

fn gcm(key: &str, plaintext: &str) -> Vec<u8> {
    let mut value = GCM_PREFIX.to_vec();
    Cipher::gcm(KEY)
        .unwrap()
        .encrypt(plaintext.as_bytes(), key.as_bytes(), &mut value)
        .unwrap();
    value
}

fn examples(groups: &KeyGroups, reason: Reason) -> Vec<&str> {
    groups
        .iter()
        .filter(|group| group.reason == reason)
        .flat_map(|group| &group.examples)
        .map(String::as_str)
        .collect()
}

#[test]
fn objects_keep_their_prefix_revisions_and_ttl() {
    let mut etcd = Store::default()
        .with("/a/b/minions/n", core("Node", "n"))
        .with("/a/b/events/default/e", core("Event", "e"));
    etcd.0.get_mut(&b"/a/b/events/default/e"[..]).unwrap().ttl_seconds = 3660;
    let (store, report) = etcd.imported(options("a//b/")).unwrap();
    assert_eq!(store.keys(), ["/a/b/core/events/default/e", "/a/b/core/nodes/n"]);
    assert_eq!((report.revision, report.resources["nodes"].objects), (3, 1));

    let (back, _) = store.exported(options("/a/b")).unwrap();
    assert_eq!(back.keys(), etcd.keys());
    for event in [store.get("/a/b/core/events/default/e"), back.get("/a/b/events/default/e")] {
        assert_eq!((event.create_revision, event.mod_revision, event.version, event.ttl_seconds), (1, 3, 2, 3660));
    }
}

#[test]
fn a_kind_that_the_oldest_release_lacks_in_v1_is_exported_as_beta() {
    let taint = json!({"taint": {"key": "k", "effect": "NoExecute", "timeAdded": "2020-01-01T00:00:00Z"}});
    let request = json!({
        "signerName": "a.io/b", "podName": "p", "podUID": "1", "serviceAccountName": "s", "serviceAccountUID": "2",
        "nodeName": "n", "nodeUID": "3", "maxExpirationSeconds": 3600, "stubPKCS10Request": "YQ==",
    });

    let bundle = json!({"trustBundle": "a"});
    let migration = json!({"resource": {"group": "apps", "resource": "a"}});
    // The versions that etcd may hold start with the one that is exported.
    for (group, kind, path, versions, spec) in [
        ("resource", "DeviceTaintRule", "devicetaintrules/a", "v1beta2 v1alpha3 v1", taint),
        ("certificates", "ClusterTrustBundle", "clustertrustbundles/a", "v1beta1 v1alpha1 v1", bundle),
        ("certificates", "PodCertificateRequest", "podcertificaterequests/default/a", "v1beta1 v1", request),
        ("storagemigration", "StorageVersionMigration", "storageversionmigrations/a", "v1beta1 v1", migration),
    ] {
        let versions: Vec<String> = versions.split(' ').map(|version| format!("{group}.k8s.io/{version}")).collect();
        let etcd_key = format!("/registry/{path}");
        for version in &versions {
            let etcd = Store::default().with(&etcd_key, object(version, kind, "a", json!({"spec": spec})));
            let (store, _) = etcd.imported(options("/registry")).unwrap();
            let stored = store.object(&format!("/registry/{group}.k8s.io/{path}"));
            assert_eq!(stored["apiVersion"], format!("{group}.k8s.io/v1").as_str());
            assert_eq!(stored["spec"], spec, "{version}");

            let (back, _) = store.exported(options("/registry")).unwrap();
            let exported: Value = serde_json::from_slice(&back.get(&etcd_key).value).unwrap();
            assert_eq!(exported["apiVersion"], versions[0].as_str());
            spec.as_object()
                .unwrap()
                .iter()
                .for_each(|(key, value)| assert_eq!(&exported["spec"][key], value));
        }
    }
}

#[test]
fn an_object_takes_the_place_of_a_key_that_an_earlier_import_kept() {
    let key = |name: &str| format!("/registry/clustertrustbundles/{name}");
    let bundle = object("certificates.k8s.io/v1", "ClusterTrustBundle", "ab", json!({"spec": {"trustBundle": "new"}}));
    let (store, _) = Store::default()
        .with(&key("ab"), bundle)
        .imported(options("/registry"))
        .unwrap();

    let (etcd, report) = store
        .with(&key("a"), "old")
        .with(&key("ab"), "old")
        .exported(options("/registry"))
        .unwrap();
    assert_eq!(etcd.get(&key("a")).value, "old");
    assert_eq!(serde_json::from_slice::<Value>(&etcd.get(&key("ab")).value).unwrap()["spec"]["trustBundle"], "new");
    assert_eq!(examples(&report.left_out, Reason::Superseded), [key("ab")]);
}

#[test]
fn an_import_keeps_the_fields_of_every_release_and_adds_no_gated_default() {
    let spec = json!({"driver": "d.io", "pool": {"name": "p", "generation": 1, "resourceSliceCount": 1},
        "allNodes": true, "skipNodeOperations": ["*"]});
    let slice = object("resource.k8s.io/v1", "ResourceSlice", "a", json!({"spec": spec}));
    let set = object("apps/v1", "StatefulSet", "a", json!({"spec": {}}));
    let etcd = Store::default()
        .with("/registry/resourceslices/a", slice)
        .with("/registry/statefulsets/default/a", set);
    let (store, _) = etcd.imported(options("/registry")).unwrap();
    assert_eq!(store.object("/registry/resource.k8s.io/resourceslices/a")["spec"], spec);

    let set = store.object("/registry/apps/statefulsets/default/a");
    assert_eq!(set["spec"]["updateStrategy"]["rollingUpdate"], json!({"partition": 0}));
}

#[test]
fn services_keep_their_ports_and_addresses() {
    let service = |name, spec| object("v1", "Service", name, json!({"spec": spec}));
    let ports = json!([{"port": 53, "nodePort": 30053}, {"port": 53, "protocol": "UDP", "nodePort": 30053}]);
    let balancer = json!({
        "type": "LoadBalancer", "clusterIP": "10.0.0.1", "clusterIPs": ["10.0.0.1", "fd00::1"], "ports": ports,
        "externalTrafficPolicy": "Local", "healthCheckNodePort": 31000,
    });
    let etcd = Store::default()
        .with("/registry/ipaddresses/10.0.0.1", object("networking.k8s.io/v1", "IPAddress", "10.0.0.1", json!({})))
        .with("/registry/services/specs/default/balancer", service("balancer", balancer))
        .with("/registry/services/specs/default/old", service("old", json!({"clusterIP": "10.0.0.2"})))
        .with("/registry/services/specs/default/headless", service("headless", json!({"clusterIP": "None"})))
        .with("/registry/services/specs/default/name", service("name", json!({"type": "ExternalName"})));

    let (store, report) = etcd.imported(options("/registry")).unwrap();
    let created: Vec<&str> = store.keys().into_iter().filter(|key| !key.contains("/services/")).collect();
    let address = |name: &str| format!("/registry/networking.k8s.io/ipaddresses/{name}");
    let ports = ["/registry/kuorum/nodeports/30053", "/registry/kuorum/nodeports/31000"].map(str::to_owned);
    assert_eq!(created, [&ports[..], &["10.0.0.1", "10.0.0.2", "fd00::1"].map(address)].concat());
    assert_eq!((report.node_ports, report.ip_addresses_created), (2, 2));
    assert_eq!(store.object(&address("10.0.0.1"))["metadata"]["uid"], "10.0.0.1");
    assert_eq!(store.object(&address("10.0.0.2"))["spec"]["parentRef"]["name"], "old");
    assert_eq!(store, etcd.imported(options("/registry")).unwrap().0);

    let (back, report) = store.exported(options("/registry")).unwrap();
    assert_eq!(examples(&report.left_out, Reason::Internal), ports);
    assert_eq!(back.0.len(), etcd.0.len() + 2);
}

#[test]
fn foreign_keys_stay_out_of_the_way_and_come_back() {
    let in_place = ["/network/config/a", "/other/namespaces/default", "/registry/podsecuritypolicy/a", "talos:v1"];
    let moved = [
        "apps/deployments/a/b",
        "core/namespaces/kube-system",
        "example.com/a/b",
        "kuorum/foreign/a",
        "kuorum/nodeports/1",
    ];

    let left_out = ["/registry/masterleases/10.0.0.1", "/registry/ranges/serviceips", "compact_rev_key"];
    let foreign: Vec<String> = in_place
        .map(str::to_owned)
        .into_iter()
        .chain(moved.map(|path| format!("/registry/{path}")))
        .collect();
    let keys = foreign.iter().map(String::as_str).chain(left_out);
    let etcd = keys.fold(Store::default().with("/registry/minions/n", core("Node", "n")), |etcd, key| {
        etcd.with(key, &b"\xff\0"[..])
    });

    let (store, report) = etcd.imported(options("/registry")).unwrap();
    in_place.iter().for_each(|key| assert_eq!(store.get(key), etcd.get(key)));
    moved
        .iter()
        .for_each(|path| assert_eq!(store.get(&format!("/registry/kuorum/foreign/{path}")).value, &b"\xff\0"[..]));
    assert_eq!(store.0.len(), foreign.len() + 1);
    assert_eq!(report.kept.iter().map(|group| group.count).sum::<u64>(), foreign.len() as u64);
    assert_eq!(report.left_out.iter().flat_map(|group| &group.examples).collect::<Vec<_>>(), left_out);
    assert_eq!(Vec::from_iter(report.other_clusters), ["/other", "/registry/core"]);

    let (back, _) = store.exported(options("/registry")).unwrap();
    foreign.iter().for_each(|key| assert_eq!(back.get(key), etcd.get(key)));
    assert_eq!(back.0.len(), foreign.len() + 1);
}

#[test]
fn custom_resources_without_a_crd_are_converted() {
    let key = "/registry/example.com/widgets/a";
    let etcd = Store::default().with(key, object("example.com/v1", "Widget", "a", json!({"size": 3})));
    let (store, report) = etcd.imported(options("/registry")).unwrap();
    assert_eq!(store.object(key)["size"], 3);
    assert!(report.resources["widgets.example.com"].crd_missing);
    let etcd = etcd.with("/registry/example.com/widgets/b", gcm("", "{}"));
    assert_matches!(etcd.imported(options("/registry")), Err(Error::Unreadable { key, .. }) if key.ends_with("/b"));
}

#[test]
fn a_wrong_prefix_names_the_right_ones() {
    let etcd = Store::default().with("/a/namespaces/kube-system", core("Namespace", "kube-system"));
    let error = etcd.imported(options("/registry")).unwrap_err().to_string();
    assert!(error.contains("below /registry") && error.ends_with(": /a"), "{error}");
    let (store, _) = etcd.imported(options("/a")).unwrap();
    let error = store.exported(options("/registry")).unwrap_err().to_string();
    assert!(error.ends_with(": /a"), "{error}");
}

#[test]
fn an_export_leaves_out_other_clusters_and_refuses_a_partial_one() {
    let cluster = |prefix: &str| {
        let etcd = Store::default().with(&format!("{prefix}/namespaces/kube-system"), core("Namespace", "kube-system"));
        etcd.with(&format!("{prefix}/minions/n"), core("Node", "n"))
            .imported(options(prefix))
            .unwrap()
            .0
            .0
    };

    let store = Store(["/a", "/a/nested", "/b"].into_iter().flat_map(cluster).collect());
    for prefix in ["/a", "/a/nested"] {
        let (etcd, report) = store.exported(options(prefix)).unwrap();
        assert_eq!(etcd.keys(), [format!("{prefix}/minions/n"), format!("{prefix}/namespaces/kube-system")]);
        assert_eq!((examples(&report.left_out, Reason::OtherCluster).len(), report.other_clusters.len()), (4, 2));
    }

    let store = store.with(&format!("/b/{}", kuorum_proto::prefix::INCOMPLETE_KEY), "");
    assert_matches!(store.exported(options("/b")), Err(Error::Incomplete(_)));
}

#[test]
fn overridden_resources_come_from_their_own_source() {
    let main = Store::default()
        .with("/registry/events/a/stale", core("Event", "stale"))
        .with("/registry/minions/n", core("Node", "n"));

    let events = Store::default()
        .with("/registry/minions/stale", core("Node", "stale"))
        .with("/registry/events/a/first", core("Event", "first"))
        .with("/registry/events/a/second", core("Event", "second"));

    let overrides = vec![Override { resources: vec!["/events".parse().unwrap()], source: &events }];
    let mut store = Store::default();
    let report = Import { source: &main, overrides }
        .run(options("/registry"), &mut store)
        .unwrap();
    assert_eq!(
        store.keys(),
        ["/registry/core/events/a/first", "/registry/core/events/a/second", "/registry/core/nodes/n"]
    );
    assert_eq!(report.revision, events.revision());
    assert_eq!(examples(&report.left_out, Reason::Overridden), ["/registry/events/a/stale"]);
    assert_eq!(examples(&report.left_out, Reason::NotOverridden), ["/registry/minions/stale"]);
}

#[tokio::test]
async fn values_are_encrypted_under_their_new_keys() {
    let etcd_key = "/p/secrets/a/s";
    let aesgcm = format!("{{aesgcm: {KEYS}}}");
    let etcd = Store::default().with(etcd_key, gcm(etcd_key, &core("Secret", "s")));
    let decrypt = |record: &Record, key: &str| {
        Cipher::gcm(KEY)
            .unwrap()
            .decrypt(&record.value[GCM_PREFIX.len()..], key.as_bytes())
    };

    let (store, report) = etcd.imported(encrypting("/p", "secrets", &aesgcm)).unwrap();
    assert_eq!(decrypt(store.get("/p/core/secrets/a/s"), "/registry/core/secrets/a/s").unwrap()[0], 1);
    assert_eq!(report.resources["secrets"].encrypted, 1);

    let (back, _) = store.exported(encrypting("/p", "secrets", &aesgcm)).unwrap();
    assert_eq!(decrypt(back.get(etcd_key), etcd_key).unwrap()[0], b'{');

    let (_, report) = etcd
        .imported(encrypting("/p", "secrets", &format!("{{identity: {{}}}}, {aesgcm}")))
        .unwrap();
    assert_eq!((report.resources["secrets"].encrypted, report.resources["secrets"].decrypted), (0, 1));
}

#[tokio::test]
async fn every_provider_encrypts_reproducibly() {
    let service = object("v1", "Service", "s", json!({"spec": {"clusterIP": "10.0.0.2"}}));
    let etcd = Store::default().with("/registry/services/specs/a/s", service);
    for provider in ["aescbc", "aesgcm", "secretbox"] {
        let options = || encrypting("/registry", "*.*", &format!("{{{provider}: {KEYS}}}, {{identity: {{}}}}"));
        let (store, _) = etcd.imported(options()).unwrap();
        assert_eq!(store, etcd.imported(options()).unwrap().0);
        assert!(
            store
                .0
                .values()
                .all(|record| record.value.starts_with(format!("k8s:enc:{provider}:").as_bytes()))
        );
        assert_eq!(
            store.exported(options()).unwrap().0.keys(),
            ["/registry/ipaddresses/10.0.0.2", "/registry/services/specs/a/s"]
        );
    }
}

#[tokio::test]
async fn an_unreadable_value_stops_the_import_or_is_reported() {
    let key = "/registry/secrets/a/s";
    let secret = core("Secret", "s");
    let rule = |resource| encrypting("/registry", resource, &format!("{{aesgcm: {KEYS}}}"));
    let large = object("v1", "Secret", "s", json!({"data": {"a": "AAAA".repeat(5000)}}));
    type Case<'a> = (Vec<u8>, &'a dyn Fn() -> Options, &'a str);

    let cases: [Case; 7] = [
        (
            gcm(key, &secret),
            &|| options("/registry"),
            "(aesgcm \"k\"): give the cluster's keys with --encryption-provider-config",
        ),
        (gcm(key, &secret), &|| rule("configmaps"), "no rule for its resource"),
        (gcm("/moved", &secret), &|| rule("secrets"), "message authentication failed"),
        (secret.clone().into(), &|| rule("secrets"), "lacks the provider identity"),
        (b"k8s:enc:kms:v1:old:data".into(), &|| rule("secrets"), "KMS v1 is not supported"),
        (b"k8s\0\xff".into(), &|| options("/registry"), "malformed"),
        (large.into(), &|| options("/registry"), "too large"),
    ];

    for (value, options, cause) in cases {
        let etcd = Store::default().with(key, value).with("/registry/minions/n", core("Node", "n"));
        let error = etcd.imported(options()).unwrap_err().to_string();
        assert!(error.contains(key) && error.contains(cause), "{error}");

        let (store, report) = etcd
            .imported(Options { on_unreadable: crate::OnUnreadable::Skip, ..options() })
            .unwrap();
        assert_eq!(store.keys(), ["/registry/core/nodes/n"]);
        assert_matches!(&report.unreadable[..], [value] if value.key == key && value.cause.contains(cause));
    }
}

#[test]
fn the_release_is_the_lower_of_what_the_bootstrap_roles_and_kubeadm_show() {
    for (event_group, kubeadm, expected) in [
        (None, None, None),
        (Some(""), None, Some("1.34")),
        (Some("events.k8s.io"), None, Some("1.35")),
        (Some("events.k8s.io"), Some("v1.34.3"), Some("1.34")),
        (None, Some("v1.30.1"), Some("1.34")),
        (None, Some("v1.37.0"), Some("1.37")),
        (None, Some("stable"), None),
    ] {
        let mut etcd = Store::default().with("/registry/minions/n", core("Node", "n"));
        if let Some(group) = event_group {
            let rules = json!({"rules": [{"apiGroups": ["", group], "resources": ["events", "pods"]}]});
            let role = object("rbac.authorization.k8s.io/v1", "ClusterRole", "system:aggregate-to-view", rules);
            etcd = etcd.with("/registry/clusterroles/system:aggregate-to-view", role);
        }

        if let Some(version) = kubeadm {
            let text = format!("kind: ClusterConfiguration\nkubernetesVersion: {version}\n");
            let config = object("v1", "ConfigMap", "kubeadm-config", json!({"data": {"ClusterConfiguration": text}}));
            etcd = etcd.with("/registry/configmaps/kube-system/kubeadm-config", config);
        }
        let (store, report) = etcd.imported(options("/registry")).unwrap();
        assert_eq!(report.kubernetes_version.as_deref(), expected, "{event_group:?} {kubeadm:?}");

        if expected.is_some() {
            assert_eq!(store.object("/registry/kuorum/cluster/version")["emulatedVersion"].as_str(), expected);
        }
        assert_eq!(store.exported(options("/registry")).unwrap().0.keys(), etcd.keys());
    }
}
