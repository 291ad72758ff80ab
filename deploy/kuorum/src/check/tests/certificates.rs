//! Tests the findings for the certificates with which front-ends and members reach the store.

use rcgen::{BasicConstraints, CertificateParams, CustomExtension, DnType, IsCa, Issuer, KeyPair};
use tempfile::TempDir;

use super::*;

const MEMBER: &str = "etcd --name=a --listen-client-urls=https://127.0.0.1:2379 --trusted-ca-file=@/ca.crt \
                      --cert-file=@/usual.crt --key-file=@/usual.key";
const PEER: &str = "etcd --name=a --listen-peer-urls=https://127.0.0.1:2380 --peer-trusted-ca-file=@/ca.crt";

/// rcgen's own constraints are critical, and etcd rejects a critical one on directory names too.
const NAME_CONSTRAINTS: [u64; 4] = [2, 5, 29, 30];
const ANY_DIRECTORY_NAME: [u8; 10] = [0x30, 8, 0xa0, 6, 0x30, 4, 0xa4, 2, 0x30, 0];

/// A directory of certificates. `@` in a command line stands for it.
struct Certificates(TempDir);

impl Certificates {
    fn create() -> Self {
        let files = Self(tempfile::tempdir().unwrap());
        let mark_as_ca = |params: &mut CertificateParams| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let ca = files.issue("ca", None, mark_as_ca);
        let other = files.issue("other", None, mark_as_ca);
        let issuing = files.issue("issuing", Some(&ca), |params| {
            mark_as_ca(params);
            let constraint = CustomExtension::from_oid_content(&NAME_CONSTRAINTS, ANY_DIRECTORY_NAME.to_vec());
            params.custom_extensions.push(constraint);
        });

        files.issue("usual", Some(&ca), |_| {});
        files.issue("marked", Some(&ca), mark_as_ca);
        files.issue("foreign", Some(&other), |_| {});
        files.issue("b", Some(&ca), |params| params.distinguished_name.push(DnType::OrganizationName, "kuorum:peer"));
        files.issue("constrained", Some(&issuing), |_| {});

        let chain = ["constrained.crt", "issuing.crt"].map(|name| std::fs::read(files.0.path().join(name)).unwrap());
        std::fs::write(files.0.path().join("constrained.crt"), chain.concat()).unwrap();
        files
    }

    fn issue(
        &self,
        name: &str,
        issuer: Option<&Issuer<'_, KeyPair>>,
        change: impl Fn(&mut CertificateParams),
    ) -> Issuer<'static, KeyPair> {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        change(&mut params);

        let key = KeyPair::generate().unwrap();
        let certificate = match issuer {
            Some(issuer) => params.signed_by(&key, issuer),
            None => params.self_signed(&key),
        };
        std::fs::write(self.0.path().join(format!("{name}.crt")), certificate.unwrap().pem()).unwrap();
        std::fs::write(self.0.path().join(format!("{name}.key")), key.serialize_pem()).unwrap();
        Issuer::new(params, key)
    }

    async fn assert_findings(&self, lines: &[&str], expected: &[(Severity, &str)]) {
        let container = |line: &&str| {
            let line = line.replace('@', self.0.path().to_str().unwrap());
            let command: Vec<&str> = line.split_whitespace().collect();
            json!({"name": command[0], "command": command})
        };
        let pod = json!({"kind": "Pod", "spec": {"containers": Vec::from_iter(lines.iter().map(container))}});
        assert_findings(&pod.to_string(), expected).await;
    }
}

fn front_end(name: &str) -> String {
    format!(
        "kube-apiserver --etcd-servers=https://127.0.0.1:2379 --etcd-cafile=@/ca.crt --etcd-certfile=@/{name}.crt \
         --etcd-keyfile=@/{name}.key"
    )
}

fn peer(name: &str) -> String {
    format!("{PEER} --peer-cert-file=@/{name}.crt --peer-key-file=@/{name}.key")
}

#[tokio::test]
async fn what_only_etcd_accepts_is_a_blocker_wherever_it_is_presented() {
    let files = Certificates::create();
    files.assert_findings(&[MEMBER, &front_end("usual")], &[]).await;
    files.assert_findings(&[&peer("usual")], &[]).await;

    for (name, message) in [
        ("marked", "marked.crt: certificate \"marked\" is marked as a CA, whatever its role: reissue it with basic"),
        ("constrained", "constrained.crt: certificate \"constrained\" has a CA with name constraints"),
    ] {
        let expected = [(Blocker, message)];
        files.assert_findings(&[&front_end(name), MEMBER], &expected).await;
        files.assert_findings(&[&front_end(name)], &expected).await;
        files.assert_findings(&[&peer(name)], &expected).await;

        let as_client = format!("--peer-client-cert-file=@/{name}.crt --peer-client-key-file=@/{name}.key");
        files
            .assert_findings(&[&format!("{} {as_client}", peer("usual"))], &expected)
            .await;
    }
}

#[tokio::test]
async fn the_flags_of_the_front_ends_member_apply() {
    let files = Certificates::create();
    for (flag, name, message) in [
        ("--client-cert-allowed-cn=a", "usual", "does not have an allowed common name"),
        ("--require-certificate-roles=true", "usual", "has no role"),
        ("", "b", "has role Peer"),
        ("", "foreign", "unknown authority"),
    ] {
        files
            .assert_findings(&[&format!("{MEMBER} {flag}"), &front_end(name)], &[(Blocker, message)])
            .await;
    }

    let for_events = MEMBER.replace("2379", "2382").replace("ca.crt", "other.crt");
    files.assert_findings(&[MEMBER, &for_events, &front_end("usual")], &[]).await;
    files
        .assert_findings(&[&front_end("foreign")], &[(NotChecked, "whether members accept")])
        .await;
}

#[tokio::test]
async fn a_certificate_must_fit_its_key_and_its_member() {
    let files = Certificates::create();
    let other_key = front_end("usual").replace("usual.key", "b.key");
    files.assert_findings(&[&other_key], &[(Blocker, "with the key")]).await;
    files
        .assert_findings(&[&peer("b")], &[(Blocker, "its common name must be \"a\"")])
        .await;
}

#[tokio::test]
async fn one_self_signed_certificate_may_serve_for_everything() {
    let files = Certificates::create();
    files.assert_findings(&[MEMBER, &front_end("ca")], &[]).await;
    files.assert_findings(&[&peer("ca")], &[]).await;
}
