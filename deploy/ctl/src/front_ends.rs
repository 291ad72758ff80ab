//! Finds the running front-ends by their identity Leases, and waits for what they publish there about their keys.

pub(crate) mod forget;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use http::Method;
use kuorum_encryption::Keyring;
use kuorum_schema::Value;
use kuorum_schema::api::Items;
use kuorum_schema::api::coordination_v1::Lease;
use kuorum_schema::request::identity_lease::{
    ADDRESS_ANNOTATION, IDENTITY_LABEL, KEYRING_ANNOTATION, READINESS_ANNOTATION,
};
use kuorum_schema::value::name::ITEMS;

use crate::api::{ApiClient, call};
use crate::cli::terminal::printable;
use crate::kubeconfig::KubeconfigArgs;

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const FORGET: &str = "If a front-end is gone for good, see `kuorum ctl forget-front-ends`";

/// How a front-end's keys differ from a file's. Each text continues a sentence about the front-end.
pub enum Mismatch {
    /// The file has all of its keys, so it can safely be given the file.
    Behind(String),
    /// It has a key that the file lacks.
    Ahead(String),
    /// Either of them may be out of date.
    Differs(String),
    Unpublished,
}

impl Mismatch {
    fn text(&self) -> &str {
        match self {
            Self::Behind(text) | Self::Ahead(text) | Self::Differs(text) => text,
            Self::Unpublished => "does not publish its keys",
        }
    }

    fn advice(&self) -> &'static str {
        match self {
            Self::Behind(_) => "Run this again once every front-end has been given this file, and has loaded it",
            Self::Ahead(_) => {
                "Unless `kuorum encryption remove-key` has removed that key, this file is out of date, and `kuorum \
                 encryption adopt` adds what it lacks"
            }
            Self::Differs(_) => "`kuorum encryption verify` tells which of them is out of date",
            Self::Unpublished => "Upgrade it, or see --skip-front-end-check",
        }
    }
}

/// The front-ends, once all that run agree with a file.
pub struct Confirmed {
    /// The addresses of those that run.
    pub running: Vec<String>,
    /// Describes each one that has stopped with other keys, and what to do about it.
    pub stopped: Vec<String>,
}

impl Confirmed {
    pub fn warn_of_stopped(&self) {
        for front_end in &self.stopped {
            eprintln!("warning: {front_end}");
        }
    }

    /// # Errors
    /// If a front-end has stopped with other keys.
    pub fn check_stopped(&self) -> Result<()> {
        if !self.stopped.is_empty() {
            bail!("{}. {FORGET}", self.stopped.join("; "));
        }
        Ok(())
    }
}

/// Waits until no running front-end's keys have a `mismatch`. It starts its own runtime.
pub fn wait_for_keys(
    kubeconfig: &KubeconfigArgs,
    timeout: Duration,
    mismatch: impl Fn(&Keyring) -> Option<Mismatch> + Send + 'static,
) -> Result<Confirmed> {
    let of_lease = move |lease: &Lease| match serde_json::from_str(annotation(lease, KEYRING_ANNOTATION)) {
        Ok(keyring) => mismatch(&keyring),
        Err(_) => Some(Mismatch::Unpublished),
    };
    crate::block_on(async {
        let api = ApiClient::new(kubeconfig)?;
        tokio::task::spawn_blocking(move || wait(&api, timeout, of_lease)).await?
    })
}

/// Waits until no running front-end has a `mismatch`. One that has stopped renewing its Lease still counts, because it
/// may only be cut off.
pub(crate) fn wait(
    api: &ApiClient,
    timeout: Duration,
    mismatch: impl Fn(&Lease) -> Option<Mismatch>,
) -> Result<Confirmed> {
    let read = || list(api).context("the front-ends' keys cannot be checked (see --skip-front-end-check)");
    let started = Instant::now();
    let first = read()?;
    let mut latest = first.clone();
    loop {
        match judge(&latest, &first, &mismatch) {
            Ok(confirmed) => return Ok(confirmed),
            Err(reason) if started.elapsed() >= timeout => bail!(reason),
            Err(_) => std::thread::sleep(POLL_INTERVAL),
        }
        latest = read()?;
    }
}

/// Judges the `latest` list of Leases. A front-end whose Lease has changed since the `first` list is not gone.
fn judge(latest: &Value, first: &Value, mismatch: impl Fn(&Lease) -> Option<Mismatch>) -> Result<Confirmed, String> {
    let mut confirmed = Confirmed { running: Vec::new(), stopped: Vec::new() };
    let mut problems = Vec::new();
    let mut advice = BTreeSet::new();
    let mut may_be_gone = false;

    for lease in Items::<&Lease>::of(&latest[ITEMS]).iter() {
        let is_stopped = annotation(lease, READINESS_ANNOTATION) == "stopped";
        match mismatch(lease) {
            None if is_stopped => {}
            None => confirmed.running.push(annotation(lease, ADDRESS_ANNOTATION).to_owned()),
            Some(found) if is_stopped => {
                let advice = match found {
                    Mismatch::Behind(_) => "Start it only with this file",
                    _ => found.advice(),
                };
                let text = format!("{} is stopped, and {}. {advice}", describe(lease), found.text());
                confirmed.stopped.push(printable(&text));
            }
            Some(found) => {
                problems.push(printable(&format!("{} {}", describe(lease), found.text())));
                advice.insert(found.advice());
                may_be_gone |= is_unchanged(lease, first);
            }
        }
    }

    if !problems.is_empty() {
        let advice = Vec::from_iter(advice.into_iter().chain(may_be_gone.then_some(FORGET)));
        return Err(format!("{}. {}", problems.join("; "), advice.join(". ")));
    }
    if confirmed.running.is_empty() {
        return Err("no running front-end has an identity Lease (see --skip-front-end-check)".to_owned());
    }
    Ok(confirmed)
}

fn is_unchanged(lease: &Lease, earlier: &Value) -> bool {
    Items::<&Lease>::of(&earlier[ITEMS]).iter().any(|old| {
        old.metadata().name() == lease.metadata().name()
            && old.metadata().resource_version() == lease.metadata().resource_version()
    })
}

pub(crate) fn annotation<'a>(lease: &'a Lease, key: &str) -> &'a str {
    lease.metadata().annotations().get(key).unwrap_or_default()
}

fn list(api: &ApiClient) -> Result<Value> {
    call(api, Method::GET, &format!("{LEASES}?labelSelector={IDENTITY_LABEL}%3Dkube-apiserver"), None)
}

fn describe(lease: &Lease) -> String {
    let address = annotation(lease, ADDRESS_ANNOTATION);
    let name = lease.metadata().name();
    let renewed = lease.spec().renew_time().unwrap_or_default();
    format!("the front-end {address} (Lease {name}, renewed at {renewed})")
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    /// Returns the Leases of a front-end with the file's keys, and of one without.
    fn leases(readiness: &str, version: &str) -> Value {
        let lease = |name: &str, readiness: &str| {
            let annotations = json!({ADDRESS_ANNOTATION: name, READINESS_ANNOTATION: readiness});
            json!({"metadata": {"name": name, "resourceVersion": version, "annotations": annotations}})
        };
        json!({"items": [lease("current", "ready"), lease("behind", readiness)]})
    }

    fn mismatch(lease: &Lease) -> Option<Mismatch> {
        (lease.metadata().name() == "behind").then(|| Mismatch::Behind("lacks a key".to_owned()))
    }

    #[test]
    fn a_stopped_front_end_with_other_keys_is_named() {
        let list = leases("stopped", "1");
        let confirmed = judge(&list, &list, mismatch).unwrap();
        assert_eq!(confirmed.running, ["current"]);
        let error = confirmed.check_stopped().unwrap_err().to_string();
        assert!(error.starts_with("the front-end behind ") && error.contains("is stopped, and lacks a key"), "{error}");
    }

    #[test]
    fn the_advice_for_a_slow_front_end_is_to_run_the_command_again() {
        let first = leases("ready", "1");
        let slow = judge(&leases("ready", "2"), &first, mismatch).err().unwrap();
        assert!(slow.contains("Run this again") && !slow.contains("adopt") && !slow.contains(FORGET), "{slow}");
        assert!(judge(&first, &first, mismatch).err().unwrap().ends_with(FORGET));
    }
}
