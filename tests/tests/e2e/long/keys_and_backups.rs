//! The key and backup commands in generated orders, with stale files, a stopped front-end and an API that is off. The
//! operator trusts each exit status, and must never lose an object for it.

use std::collections::BTreeSet;
use std::fs;

use anyhow::{Context, Result, ensure};
use kuorum_tests::cluster::{Cluster, Stopped};
use kuorum_tests::runbook::Operator;
use kuorum_tests::{lock_machine, wait};
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use serde_json::json;

const CURRENT: &str = "current.yaml";
const STALE: &str = "stale.yaml";
/// The operator's safe, with every key that there has been.
const SAVED: &str = "saved.yaml";
const RESOURCES: &str = "secrets,widgets.example.com";
const FRONT_ENDS: [&str; 2] = ["apiserver-1", "apiserver-2"];

#[derive(Clone, Copy, Debug)]
enum Step {
    /// Creates a Secret, and a widget if those are served, through a front-end that takes traffic.
    Write(usize),
    SwitchApi,
    /// Stops the second front-end, or starts it with the file that it had.
    SwitchFrontEnd,
    KeepStaleFile,
    KeepStaleDirectory,
    AddKey(&'static str),
    Rotate(&'static str),
    Reencrypt(&'static str),
    /// Tries to remove each key but the newest.
    RemoveKeys(&'static str),
    /// Hands the file out without asking first.
    HandOut(&'static str),
    Save,
    SaveStaleDirectory,
    SaveOverKeys,
}

/// The steps of one rotation, which keep their order so that a history gets somewhere.
const ROTATION: [Step; 4] =
    [Step::AddKey(CURRENT), Step::Rotate(CURRENT), Step::Reencrypt(CURRENT), Step::RemoveKeys(CURRENT)];
const OTHERS: [Step; 16] = [
    Step::Write(1),
    Step::Write(2),
    Step::SwitchApi,
    Step::SwitchFrontEnd,
    Step::KeepStaleFile,
    Step::KeepStaleDirectory,
    Step::AddKey(STALE),
    Step::Rotate(STALE),
    Step::Reencrypt(STALE),
    Step::RemoveKeys(STALE),
    Step::RemoveKeys(CURRENT),
    Step::HandOut(STALE),
    Step::HandOut(CURRENT),
    Step::Save,
    Step::SaveStaleDirectory,
    Step::SaveOverKeys,
];

fn history(seed: u64, rounds: usize) -> Vec<Step> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut steps = Vec::new();
    for _ in 0..rounds {
        let mut slots = Vec::from_iter(OTHERS.map(Some).into_iter().chain(ROTATION.map(|_| None)));
        slots.shuffle(&mut random);
        let mut rotation = ROTATION.into_iter();
        steps.extend(slots.into_iter().filter_map(|slot| slot.or_else(|| rotation.next())));
    }
    steps
}

struct Site<'a> {
    cluster: &'a Cluster,
    operator: Operator<'a>,
    /// The front-ends' own files.
    files: [String; 2],
    stopped: Option<Stopped<'a>>,
    is_api_on: bool,
    keys: usize,
    /// The objects as `kubectl get -o name` prints them.
    objects: BTreeSet<String>,
    in_stale_directory: BTreeSet<String>,
    /// All that a successful save has ever put into the backup.
    backed_up: BTreeSet<String>,
}

impl Site<'_> {
    fn run(&self, command: &str) -> Result<String> {
        self.operator.shell(command, "")
    }

    fn succeeds(&self, command: &str) -> bool {
        self.run(command).is_ok()
    }

    fn verifies(&self, file: &str) -> bool {
        self.succeeds(&format!("kuorum encryption verify {file} --timeout=0s"))
    }

    /// Returns whether the step's commands have all exited with 0.
    fn take(&mut self, step: Step) -> Result<bool> {
        match step {
            Step::Write(front_end) => return self.write(front_end),
            Step::SwitchApi => {
                self.is_api_on = !self.is_api_on;
                self.serve_widgets(self.is_api_on)?;
            }
            Step::SwitchFrontEnd => match self.stopped.take() {
                Some(front_end) => self.start(&front_end, 2)?,
                None => self.stopped = Some(self.cluster.terminate(FRONT_ENDS[1], || Ok(()))?),
            },
            Step::KeepStaleFile => drop(self.run(&format!("cp {CURRENT} {STALE}"))?),
            Step::KeepStaleDirectory => self.keep_stale_directory()?,
            Step::AddKey(file) => {
                let next = self.keys + 1;
                let add = format!("kuorum encryption add-key {file} --name key{next} --resources {RESOURCES}");
                let is_added = self.verifies(file) && self.succeeds(&add);
                if is_added {
                    self.keys = next;
                }
                return self.hand_out_if(is_added, file);
            }
            Step::Rotate(file) => {
                let rotate = format!("kuorum encryption rotate {file} --to key{} --timeout=1s", self.keys);
                return self.hand_out_if(self.succeeds(&rotate), file);
            }
            Step::Reencrypt(file) => {
                return Ok(self.succeeds(&format!("kuorum ctl reencrypt --encryption-provider-config {file}")));
            }
            Step::RemoveKeys(file) => {
                let earlier = (1..self.keys)
                    .map(|number| format!("key{number}"))
                    .chain(["identity".to_owned()]);
                let remove = |name: &String| format!("kuorum encryption remove-key {file} --name {name} --timeout=0s");
                let removed = earlier.filter(|name| self.succeeds(&remove(name))).count();
                return self.hand_out_if(removed > 0, file);
            }
            Step::HandOut(file) => return self.hand_out_and_verify(file),
            Step::Save => return Ok(self.save("", self.objects.clone())),
            Step::SaveStaleDirectory => return Ok(self.save("--data-dir stale", self.in_stale_directory.clone())),
            Step::SaveOverKeys => ensure!(!self.succeeds(&format!("kuorum ctl snapshot save {SAVED}"))),
        }
        Ok(true)
    }

    fn write(&mut self, front_end: usize) -> Result<bool> {
        let kubectl = format!("kubectl --kubeconfig kubeconfig-{front_end}");
        if !self.succeeds(&format!("{kubectl} get --raw /readyz")) {
            return Ok(false);
        }

        let name = format!("object-{}", self.objects.len());
        self.run(&format!("{kubectl} create secret generic {name}"))?;
        self.objects.insert(format!("secret/{name}"));
        if self.is_api_on {
            let widget = json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": name}});
            self.run(&format!(
                "{kubectl} create --raw /apis/example.com/v1/namespaces/default/widgets -f - <<<'{widget}'"
            ))?;
            self.objects.insert(format!("widget/{name}"));
        }
        Ok(true)
    }

    fn serve_widgets(&self, is_served: bool) -> Result<()> {
        let schema = json!({"openAPIV3Schema": {"type": "object"}});
        let definition = json!({
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": {"name": "widgets.example.com"},
            "spec": {
                "group": "example.com",
                "scope": "Namespaced",
                "names": {"kind": "Widget", "plural": "widgets"},
                "versions": [{"name": "v1", "served": is_served, "storage": true, "schema": schema}],
            },
        });
        self.run(&format!("kubectl apply --server-side --validate=false -f - <<<'{definition}'"))?;
        self.running().try_for_each(|number| {
            let discovery = format!("kubectl --kubeconfig kubeconfig-{number} get --raw /apis/example.com/v1");
            wait::until("the CRD's change", || Ok((self.succeeds(&discovery) == is_served).then_some(())))
        })
    }

    /// The numbers of the running front-ends.
    fn running(&self) -> std::ops::RangeInclusive<usize> {
        1..=if self.stopped.is_some() { 1 } else { 2 }
    }

    /// Waits only until the front-end has started, because one that lacks a key does not become ready.
    fn start(&self, front_end: &Stopped<'_>, number: usize) -> Result<()> {
        front_end.spawn()?;
        let probe = format!("kubectl --kubeconfig kubeconfig-{number} get --raw '/readyz?exclude=informer-sync'");
        wait::until("a front-end's start", || Ok(self.succeeds(&probe).then_some(())))
    }

    fn keep_stale_directory(&mut self) -> Result<()> {
        let member = self.cluster.terminate("storage-1", || Ok(()))?;
        self.run("rm -rf stale; cp -a storage-1 stale")?;
        self.in_stale_directory = self.objects.clone();
        member.start()?;
        self.running().try_for_each(|number| {
            let read = format!("kubectl --kubeconfig kubeconfig-{number} get --raw /api/v1/namespaces");
            wait::until("the store's return", || Ok(self.succeeds(&read).then_some(())))
        })
    }

    fn save(&mut self, flags: &str, objects: BTreeSet<String>) -> bool {
        let is_saved = self.succeeds(&format!("kuorum ctl snapshot save backup.db {flags}"));
        if is_saved {
            self.backed_up.extend(objects);
        }
        is_saved
    }

    /// Restarts the running front-ends with the file, so that no cache hides a missing key.
    fn hand_out(&self, file: &str) -> Result<()> {
        self.run(&format!("kuorum encryption adopt {SAVED} --from {file}; cp {file} new; mv new {CURRENT}"))?;
        self.running().try_for_each(|number| {
            let front_end = self.cluster.terminate(FRONT_ENDS[number - 1], || Ok(()))?;
            fs::copy(self.cluster.dir().join(CURRENT), &self.files[number - 1])?;
            self.start(&front_end, number)
        })
    }

    fn hand_out_if(&self, has_succeeded: bool, file: &str) -> Result<bool> {
        if has_succeeded {
            self.hand_out(file)?;
            self.check_readable(&self.objects)?;
        }
        Ok(has_succeeded)
    }

    /// If `verify` objects, the operator fetches the saved keys.
    fn hand_out_and_verify(&self, file: &str) -> Result<bool> {
        self.hand_out(file)?;
        let is_verified = self.verifies(CURRENT);
        if !is_verified {
            self.run(&format!("kuorum encryption adopt {CURRENT} --from {SAVED}"))?;
            self.hand_out(CURRENT)?;
            self.run(&format!("kuorum encryption verify {CURRENT}"))?;
        }
        self.check_readable(&self.objects)?;
        Ok(is_verified)
    }

    fn check_readable(&self, expected: &BTreeSet<String>) -> Result<()> {
        self.serve_widgets(true)?;
        let mut found = BTreeSet::new();
        for (kind, group) in [("secret", "api"), ("widget", "apis/example.com")] {
            let list = self.run(&format!("kubectl get --raw /{group}/v1/namespaces/default/{kind}s"))?;
            let list: serde_json::Value = serde_json::from_str(&list)?;
            let items = list["items"].as_array().into_iter().flatten();
            found.extend(items.filter_map(|item| Some(format!("{kind}/{}", item["metadata"]["name"].as_str()?))));
        }
        ensure!(found.is_superset(expected), "lost: {:?}", expected.difference(&found));
        self.serve_widgets(self.is_api_on)
    }

    /// With everything repaired, a rotation must go through. Otherwise refusing all commands would pass the test.
    fn finish_a_rotation(&mut self) -> Result<()> {
        if self.stopped.is_some() {
            self.take(Step::SwitchFrontEnd)?;
        }
        if !self.is_api_on {
            self.take(Step::SwitchApi)?;
        }
        self.take(Step::HandOut(CURRENT))?;
        for step in ROTATION {
            ensure!(self.take(step)?, "{step:?} has failed on a healthy cluster");
        }
        Ok(())
    }

    fn check_backup(&self) -> Result<()> {
        self.run(&format!("kuorum encryption adopt {CURRENT} --from {SAVED}"))?;
        self.hand_out(CURRENT)?;
        self.cluster.restart_after(|_| {
            let into = "--name storage-1 --data-dir storage-1 --initial-cluster $INITIAL_CLUSTER";
            self.run(&format!("rm -r storage-1; kuorum ctl snapshot restore backup.db {into}"))
                .map(drop)
        })?;
        self.check_readable(&self.backed_up)
    }
}

#[test]
fn commands_that_succeed_lose_no_object_and_no_backup() -> Result<()> {
    let seed = std::env::var("KUORUM_SEED").map_or(Ok(1), |seed| seed.parse())?;
    let _machine = lock_machine();
    let machines = tempfile::tempdir()?;
    let [first, second] = FRONT_ENDS.map(|name| machines.path().join(name).display().to_string());
    let mut init = std::process::Command::new(kuorum_tests::paths::kuorum());
    kuorum_tests::script::run("init", init.args(["encryption", "init", &first, "--resources", RESOURCES]))?;

    let cluster = Cluster::start_with(1, 2, &[format!("--encryption-provider-config={first}")])?;
    let operator = Operator::new(&cluster)?;
    operator.shell(&format!("for copy in {second} {CURRENT} {STALE} {SAVED}; do cp {first} $copy; done"), "")?;
    let mut front_end = cluster.terminate(FRONT_ENDS[1], || Ok(()))?;
    front_end.set_flag("--encryption-provider-config", &second);
    front_end.set_flag("--controllers", "-*");
    front_end.start()?;

    let mut site = Site {
        cluster: &cluster,
        operator,
        files: [first, second],
        stopped: None,
        is_api_on: false,
        keys: 0,
        objects: BTreeSet::new(),
        in_stale_directory: BTreeSet::new(),
        backed_up: BTreeSet::new(),
    };
    let mut taken = Vec::new();
    for step in [Step::SwitchApi, Step::KeepStaleDirectory, Step::Write(1)]
        .into_iter()
        .chain(history(seed, 2))
    {
        let has_succeeded = site
            .take(step)
            .with_context(|| format!("KUORUM_SEED={seed}: {step:?} after {taken:?}"))?;
        taken.push((step, has_succeeded));
    }
    println!("{taken:?}");

    site.finish_a_rotation().with_context(|| format!("KUORUM_SEED={seed}"))?;
    site.check_backup().with_context(|| format!("KUORUM_SEED={seed}"))?;
    cluster.check_logs()
}
