//! Tests which files are listed for the package's units, and which of them are secret.

use std::fs;

use tempfile::TempDir;

use super::*;
use crate::cli::parse_service;
use crate::pki::layout::Layout;
use crate::pki::{ExistingFiles, PkiSpec, init};

const APISERVER: &str = include_str!("../../../package/kuorum-apiserver.service");
const BACKUP: &str = include_str!("../../../package/kuorum-backup.service");
const STANDALONE: &str = include_str!("../../../package/kuorum-standalone@.service");
const STORAGE: &str = include_str!("../../../package/kuorum-storage@.service");

/// A directory that stands for `/etc/kuorum`.
struct Etc(TempDir);

impl Etc {
    fn new() -> Self {
        let etc = Self(tempfile::tempdir().unwrap());
        let members = vec!["one".parse().unwrap(), "two".parse().unwrap()];
        let spec = PkiSpec {
            sans: Vec::new(),
            members,
            service_addresses: Vec::new(),
            days: 1,
        };
        init(&Layout::new(etc.0.path().join("pki")), &spec, ExistingFiles::Keep).unwrap();
        etc
    }

    fn moved(&self, text: &str) -> String {
        text.replace("/etc/kuorum", self.0.path().to_str().unwrap())
    }

    fn write(&self, file: &str, text: &str) {
        fs::write(self.0.path().join(file), self.moved(text)).unwrap();
    }

    /// Returns the paths below the directory, in order, separated by spaces.
    fn files(&self, unit: &str, text: &str, wanted: Access) -> String {
        let files = list(unit, &self.moved(text), parse_service).unwrap();
        let paths = files.iter().filter(|(_, access)| **access == wanted).map(|(path, _)| path);
        let names: Vec<_> = paths
            .map(|path| path.strip_prefix(self.0.path()).unwrap().to_str().unwrap())
            .collect();
        names.join(" ")
    }
}

#[test]
fn a_member_gets_the_key_that_takes_effect_and_none_that_is_only_mentioned() {
    let etc = Etc::new();
    let settings = "key_file: /etc/kuorum/pki/store/one.key\r\n\
        peer-key-file: /etc/kuorum/pki/store/operator.key\r\n\
        initial-cluster-token: /etc/kuorum/pki/store/ca.key # /etc/kuorum/pki/admin.key\r\n\
        trusted-ca-file: /etc/kuorum/pki/store/ca.crt\r\n";
    etc.write("storage-one.yaml", settings);
    let unit = format!("{STORAGE}\n[Service]\nEnvironment=KUORUM_PEER_KEY_FILE=/etc/kuorum/pki/store/two.key\n");

    assert_eq!(etc.files("kuorum-storage@one", &unit, Access::Secret), "pki/store/one.key pki/store/two.key");
    assert_eq!(etc.files("kuorum-storage@one", &unit, Access::Public), "pki/store/ca.crl pki/store/ca.crt");
}

#[test]
fn standalone_gets_the_keys_of_its_directory_that_no_flag_replaces() {
    let etc = Etc::new();
    fs::copy(etc.0.path().join("pki/apiserver.key"), etc.0.path().join("own key.pem")).unwrap();
    etc.write("standalone-two.yaml", "tls-cert-file: /missing\ntls-private-key-file: /etc/kuorum/own key.pem");

    assert_eq!(
        etc.files("kuorum-standalone@two.service", STANDALONE, Access::Secret),
        "own key.pem pki/apiserver-kubelet-client.key pki/front-proxy-client.key pki/sa.key pki/store/front-end.key \
         pki/store/two.key"
    );
    assert_eq!(
        etc.files("kuorum-standalone@two.service", STANDALONE, Access::Public),
        "pki/apiserver-kubelet-client.crt pki/ca.crl pki/ca.crt pki/front-proxy-ca.crt pki/front-proxy-client.crt \
         pki/store/ca.crl pki/store/ca.crt pki/store/front-end.crt pki/store/two.crt"
    );
}

#[test]
fn a_front_end_gets_the_credentials_that_its_configurations_name() {
    let etc = Etc::new();
    let settings = "admission-control-config-file: /etc/kuorum/admission.yaml\n\
        token-auth-file: /etc/kuorum/tokens.csv\naudit-log-path: /etc/kuorum/audit.log\n\
        tls-sni-cert-key: ['/etc/kuorum/pki/apiserver.crt,/etc/kuorum/pki/apiserver.key:a.example']";
    etc.write("apiserver.yaml", settings);
    etc.write("admission.yaml", "plugins: [{path: plugin.yaml}, {path: admission.yaml}]");
    etc.write("plugin.yaml", "kubeConfigFile: /etc/kuorum/webhook.yaml");
    etc.write("webhook.yaml", "users: [{name: /etc/kuorum/pki/ca.key, user: {client-key: pki/admin.key}}]");
    for file in ["tokens.csv", "audit.log"] {
        etc.write(file, "client-key: /etc/kuorum/pki/ca.key");
    }

    let files = |access| etc.files("kuorum-apiserver", APISERVER, access);
    assert_eq!(files(Access::Secret), "pki/admin.key pki/apiserver.key tokens.csv webhook.yaml");
    assert_eq!(files(Access::Public), "admission.yaml pki/apiserver.crt plugin.yaml");
}

#[test]
fn the_backup_gets_its_key_from_a_command_line_that_a_drop_in_has_replaced() {
    let etc = Etc::new();
    etc.write("backup.yaml", include_str!("../../../package/examples/backup.yaml"));
    assert_eq!(etc.files("kuorum-backup", BACKUP, Access::Secret), "pki/store/backup.key");

    let command = "/usr/bin/nice /usr/bin/kuorum ctl backup run /b $UNSET --key /etc/kuorum/pki/store/operator.key";
    let unit = format!("{BACKUP}\n[Service]\nExecStart=\nExecStart={command}\n");
    assert_eq!(etc.files("kuorum-backup", &unit, Access::Secret), "pki/store/operator.key");
}

#[test]
fn settings_that_the_server_would_refuse_are_an_error() {
    let etc = Etc::new();
    etc.write("apiserver.yaml", "tls-private-key-fiel: /etc/kuorum/pki/ca.key");
    let error = list("kuorum-apiserver", &etc.moved(APISERVER), parse_service).unwrap_err();
    assert!(format!("{error:#}").contains("unknown key"), "{error:#}");
}
