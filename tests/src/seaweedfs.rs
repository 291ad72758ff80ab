//! A real S3 server, SeaweedFS, on loopback and without telemetry.

use std::path::Path;
use std::process::Command;

use anyhow::Result;
use serde_json::json;
use tempfile::TempDir;

use crate::ports::Ports;
use crate::process::Process;
use crate::wait;

/// The bucket that exists from the start.
pub const BUCKET: &str = "backups";
const KEY_ID: &str = "test";
const SECRET: &str = "test-secret";

/// A running server, which is killed when dropped.
pub struct SeaweedFs {
    process: Process,
    ports: Ports,
    _dir: TempDir,
}

impl SeaweedFs {
    /// Starts `program`, and waits until the bucket exists.
    pub fn start(program: &Path) -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let ports = Ports::reserve()?;
        let credentials = [json!({"accessKey": KEY_ID, "secretKey": SECRET})];
        let identity =
            json!({"name": "test", "credentials": credentials, "actions": ["Admin", "Read", "Write", "List"]});
        std::fs::write(dir.path().join("s3.json"), json!({"identities": [identity]}).to_string())?;

        let mut weed = Command::new(program);
        weed.current_dir(dir.path())
            .env_clear()
            .env("HOME", dir.path())
            .env("TMPDIR", dir.path());
        weed.args(["server", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false", "-dir=."]);
        weed.args(["-master.peers=none", "-master.volumeSizeLimitMB=64", "-volume.max=100", "-volume.minFreeSpace=0"]);
        weed.args(["-s3", "-s3.config=s3.json", "-s3.port.iceberg=0"]);

        for (server, port) in ["s3", "master", "volume", "filer"].into_iter().zip(ports.base..) {
            weed.arg(format!("-{server}.port={port}"))
                .arg(format!("-{server}.port.grpc={}", port + 10));
        }

        for server in ["s3", "filer"] {
            weed.arg(format!("-{server}.localSocket={}", dir.path().join(format!("{server}.sock")).display()));
        }

        let process = Process::start("SeaweedFS", weed, &dir.path().join("log"))?;
        let mut server = Self { process, ports, _dir: dir };
        wait::until("a bucket", || {
            server.process.check_alive()?;
            let mut curl = Command::new("curl");
            curl.env_clear().args(["--fail", "--max-time", "10", "--request", "PUT"]);
            curl.args(["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", &format!("{KEY_ID}:{SECRET}")]);
            Ok(curl
                .arg(format!("{}/{BUCKET}", server.endpoint()))
                .output()?
                .status
                .success()
                .then_some(()))
        })?;
        Ok(server)
    }

    fn endpoint(&self) -> String {
        format!("http://127.0.0.1:{}", self.ports.base)
    }

    /// Returns the variables with which `kuorum ctl` reaches the server.
    pub fn env(&self) -> Vec<(&'static str, String)> {
        let credentials = [("AWS_ACCESS_KEY_ID", KEY_ID.into()), ("AWS_SECRET_ACCESS_KEY", SECRET.into())];
        [("AWS_ENDPOINT_URL", self.endpoint())].into_iter().chain(credentials).collect()
    }
}
