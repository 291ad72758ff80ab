//! Helm's releases: a Secret for each revision, with Base64 of compressed data.

use anyhow::Result;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use http::Method;
use serde_json::json;

use crate::load::client::Client;
use crate::load::protobuf::{self, MEDIA_TYPE};
use crate::load::run::Run;

const RELEASES: u64 = 20;
const REVISIONS: u64 = 5;

pub struct Releases {
    pub secrets: String,
    /// The size of a revision in bytes.
    pub size: usize,
}

impl Releases {
    pub async fn prepare(&self, run: &Run, clients: &[Client]) -> Result<()> {
        let last = format!("{}/{}", self.secrets, name(RELEASES - 1, REVISIONS - 1));
        if clients[0].clone().get(&last).await.is_ok() {
            return Ok(());
        }

        let create = async |client: &mut Client, n| {
            let secret = self.secret(n % RELEASES, n / RELEASES, "superseded");
            client.create_if_absent(&self.secrets, &secret).await
        };
        run.populate("Helm releases", clients, RELEASES * REVISIONS, create).await
    }

    pub async fn list(&self, client: &mut Client) -> Result<u64> {
        client.get(&format!("{}?labelSelector=owner%3Dhelm", self.secrets)).await
    }

    /// Reads a release's history, and replaces its oldest revision. Returns the size of the responses in bytes.
    pub async fn upgrade(&self, client: &mut Client, n: u64) -> Result<u64> {
        let release = n % RELEASES;
        let revision = n / RELEASES % REVISIONS;
        let path = |revision| format!("{}/{}", self.secrets, name(release, revision));
        let previous = (revision + REVISIONS - 1) % REVISIONS;
        let history = format!("{}?labelSelector=name%3Dapp-{release}%2Cowner%3Dhelm", self.secrets);
        let mut bytes = client.get(&history).await?;
        bytes += client.fetch(Method::DELETE, &path(revision), "", Bytes::new()).await?.len() as u64;

        for (method, path, revision, status) in [
            (Method::POST, self.secrets.clone(), revision, "pending-upgrade"),
            (Method::PUT, path(previous), previous, "superseded"),
            (Method::PUT, path(revision), revision, "deployed"),
        ] {
            let secret = protobuf::encode(&self.secret(release, revision, status))?;
            bytes += client.fetch(method, &path, MEDIA_TYPE, secret).await?.len() as u64;
        }
        Ok(bytes)
    }

    fn secret(&self, release: u64, revision: u64, status: &str) -> serde_json::Value {
        let mut compressed = vec![0_u8; self.size * 3 / 4];
        rand::fill(&mut compressed[..]);
        let labels = json!({"owner": "helm", "name": format!("app-{release}"), "status": status});
        json!({
            "apiVersion": "v1", "kind": "Secret", "metadata": {"name": name(release, revision), "labels": labels},
            "type": "helm.sh/release.v1", "data": {"release": BASE64_STANDARD.encode(BASE64_STANDARD.encode(compressed))},
        })
    }
}

fn name(release: u64, revision: u64) -> String {
    format!("sh.helm.release.v1.app-{release}.v{revision}")
}
