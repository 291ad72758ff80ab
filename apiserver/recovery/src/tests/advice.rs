//! Passes every command that undo prints through a shell, with generated names in the objects and the flags.

use std::process::Command;

use kuorum_schema::json;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::deletions::{cluster, terminating};
use super::mocks::{MockApi, MockSource, id, object};
use super::several::of_release;
use super::volumes::{CLAIM, claim, volume};
use super::{NAMESPACE, shop};
use crate::{Advice, Options, Plan, deleted, select};

const NAMES: usize = 25;
const RETAIN: &str = r#"{"spec":{"persistentVolumeReclaimPolicy":"Retain"}}"#;
const UNBIND: &str = r#"{"spec":{"claimRef":{"uid":null}}}"#;

fn hostile_name(random: &mut StdRng) -> String {
    let parts =
        Vec::from_iter("$(echo ran)/`echo ran`/$HOME/'/\"/\\/;/&/|/\n/ /*/~/#/!/{a,b}/--yes/é/\u{1b}[A".split('/'));
    (0..random.random_range(1..5)).map(|_| *parts.choose(random).unwrap()).collect()
}

/// A history whose flags have a name in them.
struct Case<'a> {
    name: &'a str,
    source: MockSource,
    advice: Advice,
}

impl<'a> Case<'a> {
    fn new(name: &'a str) -> Self {
        let flag = |flag: &str| vec![flag.to_owned(), name.to_owned()];
        let advice = Advice {
            store: flag("--cert"),
            api: flag("--kubeconfig"),
            decoding: flag("--etcd-prefix"),
            backup: flag("--backup"),
        };
        Self { name, source: shop(), advice }
    }

    /// Returns all that a plan says.
    fn plan(&self, api: &MockApi, target: &str, revision: u64) -> String {
        let mut selection = select(&self.source.reader(), &[id(target)], Some(revision), false).unwrap();
        selection.advice = self.advice.clone();
        let plan = Plan::new(&selection, api, Options::default()).unwrap();
        let notes = plan.steps.iter().flat_map(|step| step.notes.clone());
        Vec::from_iter(notes.chain(plan.warnings.clone())).join("\n")
    }

    /// Checks the arguments that the commands between backticks get. In `expected`, `@` stands for the name.
    fn expect(&self, text: &str, expected: &[&str]) {
        assert!(!text.contains('\u{1b}'), "{text:?}");
        let commands = Vec::from_iter(text.split('`').skip(1).step_by(2));
        assert_eq!(commands.len(), expected.len(), "{text}");

        for (command, expected) in commands.into_iter().zip(expected) {
            let script = format!("printf '%s\\0' {command}");
            let output = Command::new("bash").args(["-c", &script]).output().unwrap();
            let output = String::from_utf8(output.stdout).unwrap();
            let expected = Vec::from_iter(expected.split(' ').map(|word| word.replace('@', self.name)));
            assert_eq!(Vec::from_iter(output.split_terminator('\0')), expected, "{command}");
        }
    }
}

fn for_each_name(check: impl Fn(Case)) {
    let mut random = StdRng::seed_from_u64(0);
    (0..NAMES).for_each(|_| check(Case::new(&hostile_name(&mut random))));
}

#[test]
fn commands_for_volumes_reach_a_program_as_they_were_meant() {
    for_each_name(|mut case| {
        let mut claim = claim();
        claim["spec"]["volumeName"] = case.name.into();
        case.source.put([claim.clone()]);
        let plan = |api: &MockApi| case.plan(api, CLAIM, case.source.revision());
        let recover = "kuorum ctl recover persistentvolumes/@ --backup @ --etcd-prefix @ --kubeconfig @ --cert @";
        case.expect(&plan(&MockApi::default()), &[recover]);

        let key = format!("core/persistentvolumes/{}", case.name);
        let mut disk = volume("Delete");
        let api = cluster([terminating(claim)]);
        api.insert(&key, disk.clone());
        case.expect(
            &plan(&api),
            &[&format!("kubectl patch persistentvolumes/@ --type=merge -p {RETAIN} --kubeconfig @")],
        );

        disk["spec"]["claimRef"]["uid"] = "later".into();
        let api = MockApi::default();
        api.insert(&key, disk);
        case.expect(&plan(&api), &[&format!("kubectl patch persistentvolumes/@ -p {UNBIND} --kubeconfig @")]);
    });
}

#[test]
fn commands_for_a_stateful_set_and_a_snapshot_reach_a_program_as_they_were_meant() {
    for_each_name(|mut case| {
        let key = format!("core/persistentvolumeclaims/shop/data-{}-0", case.name);
        let claim = object(&key, "PersistentVolumeClaim", json!({}));
        let spec = json!({"replicas": 1, "volumeClaimTemplates": [{"metadata": {"name": "data"}}]});
        let set = object(&format!("apps/statefulsets/shop/{}", case.name), "StatefulSet", json!({"spec": spec}));
        case.source.put([claim.clone()]);

        let expected = [
            "kubectl delete statefulsets.apps/@ -n shop --cascade=orphan --kubeconfig @",
            "kuorum ctl recover statefulsets.apps/@ -n shop --etcd-prefix @ --kubeconfig @ --cert @",
        ];
        case.expect(&case.plan(&cluster([set, terminating(claim)]), &key, case.source.revision()), &expected);
        case.expect(&format!("`{}`", case.advice.save_snapshot()), &["kuorum ctl snapshot save FILE --cert @"]);
    });
}

#[test]
fn commands_for_several_objects_reach_a_program_as_they_were_meant() {
    for_each_name(|mut case| {
        let [role, binding, other] = ["clusterroles/", "clusterrolebindings/", "clusterroles/x"]
            .map(|start| format!("rbac.authorization.k8s.io/{start}{}", case.name));
        let objects = [of_release(&role, "Any"), of_release(&binding, "Any"), object(&other, "Any", json!({}))];
        case.source.put(objects);
        let revision = case.source.revision();
        [role, binding, other].iter().for_each(|key| case.source.delete(key));

        let recover = |names: &str, revision: u64| {
            let names = names.replace('/', ".rbac.authorization.k8s.io/");
            format!(
                "kuorum ctl recover {names} --revision={revision} --backup @ --etcd-prefix @ --kubeconfig @ --cert @"
            )
        };
        let release = recover("clusterrolebindings/@ clusterroles/@", revision);
        let plan = case.plan(&MockApi::default(), NAMESPACE, revision);
        case.expect(&plan, &[&release, &recover("clusterroles/x@", revision)]);

        let groups = deleted(&case.source.reader(), None, None).unwrap().groups;
        let listed = groups.iter().map(|group| case.advice.recover(&group.objects, group.revision));
        let listed = format!("`{}`", Vec::from_iter(listed).join("` `"));
        case.expect(&listed, &[&release, &recover("clusterroles/x@", revision + 2)]);
    });
}
