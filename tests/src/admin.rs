//! Sends single requests to a front-end as its administrator. curl starts in a tenth of the time that kubectl needs.

use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::wait;

/// The administrator's client of one front-end.
pub struct Admin {
    /// `https://127.0.0.1:<port>`
    pub url: String,
    pub(crate) pki: PathBuf,
}

/// A front-end's response.
#[derive(Debug)]
pub struct Response {
    /// The status code, or 0 if there was no response.
    pub code: u16,
    /// The body, as text.
    pub body: String,
}

impl Admin {
    /// Sends a GET.
    pub fn get(&self, path: &str) -> Result<Response> {
        self.curl(path, &[], "")
    }

    /// Sends `object` as JSON.
    pub fn send(&self, method: &str, path: &str, object: &Value) -> Result<Response> {
        let flags = ["--request", method, "--header", "Content-Type: application/json", "--data-binary", "@-"];
        self.curl(path, &flags, &object.to_string())
    }

    /// Creates `object` in the collection at `path`, and returns the result.
    pub fn create(&self, path: &str, object: &Value) -> Result<Value> {
        let response = self.send("POST", path, object)?;
        ensure!(response.code == 201, "{path}: {response:?}");
        Ok(serde_json::from_str(&response.body)?)
    }

    /// Posts `object` `count` times, concurrently, and returns the status codes. It needs a `generateName`.
    pub fn create_many(&self, path: &str, object: &Value, count: usize) -> Result<Vec<u16>> {
        let json = ["--header", "Content-Type: application/json", "--data-binary", "@-"];
        let flags = [&["--parallel", "--no-progress-meter", "--output", "/dev/null"][..], &json].concat();
        // curl expands the range into that many requests, and prints a line for each.
        let response = self.curl(&format!("{path}?number=[1-{count}]"), &flags, &object.to_string())?;

        let earlier = response.body.split_whitespace().map(str::parse);
        Ok(earlier.chain([Ok(response.code)]).collect::<Result<_, _>>()?)
    }

    /// Waits for the ServiceAccount that pods in `default` need. A controller creates it, so readiness does not cover
    /// it.
    pub(crate) fn wait_for_default_account(&self) -> Result<()> {
        wait::until("the default ServiceAccount", || {
            Ok((self.get("/api/v1/namespaces/default/serviceaccounts/default")?.code == 200).then_some(()))
        })
    }

    fn curl(&self, path: &str, flags: &[&str], input: &str) -> Result<Response> {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--noproxy", "*", "--max-time", &wait::TIMEOUT.as_secs().to_string()]);
        curl.current_dir(&self.pki)
            .args(["--cacert", "ca.crt", "--cert", "admin.crt", "--key", "admin.key"]);
        curl.args(["--write-out", "\n%{http_code}"])
            .args(flags)
            .arg(format!("{}{path}", self.url));

        let mut curl = curl
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .context("start curl")?;
        curl.stdin.take().context("curl's input")?.write_all(input.as_bytes())?;

        let output = String::from_utf8(curl.wait_with_output()?.stdout)?;
        let (body, code) = output.rsplit_once('\n').context("a status code")?;
        Ok(Response { code: code.parse()?, body: body.to_owned() })
    }
}
