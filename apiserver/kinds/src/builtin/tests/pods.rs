//! The corners of Pod validation, and the rules that tolerate what earlier releases have stored.

use super::*;

fn created(spec: Value) -> Outcome {
    create(&pod(spec), Features::default())
}

fn with_status(old: &Value, status: Value) -> Outcome {
    update(old, "status", json!({"status": status}), Features::default())
}

#[test]
fn templates_that_predate_a_rule_stay_updatable() {
    const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
    let selector = json!({"matchExpressions": [{"key": "k", "operator": "In", "values": ["no value"]}]});
    let spread =
        json!({"maxSkew": 1, "topologyKey": "z", "whenUnsatisfiable": "DoNotSchedule", "labelSelector": selector});
    let restart = json!([{"resourceName": "cpu", "restartPolicy": "RestartContainer"}]);
    let features = Features::default();

    for spec in [
        json!({"affinity": {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": [selector]}}}}),
        json!({"affinity": {"podAntiAffinity": {REQUIRED: [{"topologyKey": "z", "namespaceSelector": selector}]}}}),
        json!({"topologySpreadConstraints": [spread]}),
        json!({"volumes": [{"name": "v", "projected": {"sources": [{"serviceAccountToken": {"path": "../t"}}]}}]}),
        json!({"hostNetwork": true, "securityContext": {"sysctls": [{"name": "net.a", "value": "1"}]}}),
        json!({"containers": [{"resources": {"limits": {"cpu": "1", "hugepages-2Mi": "3Mi"}}}]}),
        json!({"initContainers": [{"name": "init", "image": "i", "resizePolicy": restart}]}),
        json!({
            "hostUsers": false,
            "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}],
            "containers": [{"volumeDevices": [{"name": "v", "devicePath": "/d"}]}],
        }),
    ] {
        let [valid, invalid] = [&json!({}), &spec].map(|spec| workload("Deployment", json!({}), spec));
        assert_rejected(write(invalid.clone(), Some(&valid), "", features), "spec.template.spec");
        update(&invalid, "", relabel(), features).unwrap();
    }
}

#[test]
fn only_namespaced_sysctls_conflict_with_host_namespaces() {
    for (name, is_valid) in [
        ("kernel/shmmax", false),
        ("fs.mqueue.a", false),
        ("kernel.shm_next_id", true),
        ("fs.mqueue/a", true),
        ("net.a", true),
    ] {
        let spec = json!({"hostIPC": true, "securityContext": {"sysctls": [{"name": name, "value": "1"}]}});
        assert_eq!(created(spec).is_ok(), is_valid, "{name}");
    }
}

#[test]
fn only_the_end_of_an_iscsi_name_has_to_match() {
    for (iqn, is_valid) in [
        ("iqn, or iqn.2020-01.a:b", true),
        ("iqn.2020-01.a::", true),
        ("iqn.2020-01.a:", false),
        ("iqn.2020-01.:b", false),
        ("iqn.2020-01.a:b c", false),
    ] {
        let spec = json!({"volumes": [{"name": "v", "iscsi": {"targetPortal": "p", "iqn": iqn}}]});
        assert_eq!(created(spec).is_ok(), is_valid, "{iqn}");
    }
}

#[test]
fn an_overlong_image_name_has_no_implied_tag() {
    for (prefix, length, policy) in
        [("", 247, "Always"), ("", 248, "IfNotPresent"), ("a.io/", 255, "Always"), ("a_b.io/", 1, "Always")]
    {
        let pod = created(json!({"containers": [{"image": prefix.to_owned() + &"x".repeat(length)}]})).unwrap();
        assert_eq!(pod["spec"]["containers"][0]["imagePullPolicy"], policy, "{prefix} {length}");
    }
}

#[test]
fn a_device_conflicts_only_with_the_last_mount_of_a_volume() {
    let mounts = json!([{"name": "a", "mountPath": "/x"}, {"name": "a", "mountPath": "/y"}]);
    let container = json!({"volumeMounts": mounts, "volumeDevices": [{"name": "b", "devicePath": "/x"}]});
    let errors = created(json!({"containers": [container]})).unwrap_err();
    assert!(errors.contains("as a path in volumeDevices") && !errors.contains("as a path in volumeMounts"), "{errors}");
}

#[test]
fn the_tolerations_annotation_is_decoded_like_go() {
    let annotated = |text: &str| {
        let meta = json!({"metadata": {"annotations": {"scheduler.alpha.kubernetes.io/tolerations": text}}});
        create(&merged(pod(json!({})), &meta), Features::default())
    };
    annotated("null").unwrap();
    annotated(r#"[{"KEY": "a"}]"#).unwrap();
    assert_rejected(annotated("x"), "invalid character 'x' looking for beginning of value");
    assert_rejected(annotated("[1]"), "cannot unmarshal number into Go value of type core.Toleration");
}

#[test]
fn a_disabled_image_volume_takes_its_mounts_with_it() {
    let [off, on] = positions(Gate::ImageVolume);
    let mounts = json!([{"name": "image", "mountPath": "/a"}, {"name": "scratch", "mountPath": "/b"}]);
    let volumes = json!([{"name": "image", "image": {"reference": "r"}}, {"name": "scratch"}]);
    let pod = pod(json!({"volumes": volumes, "containers": [{"volumeMounts": mounts}]}));
    let spec = &create(&pod, off).unwrap()["spec"];
    assert_eq!(spec["volumes"], json!([{"name": "scratch", "emptyDir": {}}]));
    assert_eq!(spec["containers"][0]["volumeMounts"], json!([mounts[1]]));
    update(&create(&pod, on).unwrap(), "", relabel(), off).unwrap();
}

#[test]
fn a_new_pod_keeps_nothing_of_its_status() {
    let sent = merged(pod(json!({})), &json!({"status": {"qosClass": "Burstable", "phase": "Running", "reason": "r"}}));
    let status = &create(&sent, Features::default()).unwrap()["status"];
    assert_eq!(*status, json!({"qosClass": "BestEffort", "phase": "Pending"}));
}

#[test]
fn quantities_in_a_status_and_in_claim_templates_are_rounded() {
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "5u"}}});
    let volume = json!({"name": "v", "ephemeral": {"volumeClaimTemplate": {"spec": claim}}});
    let reported = json!({"allocatedResources": {"cpu": "5u"}, "resources": {"limits": {"cpu": "5u"}}});
    let status = merged(json!({"initContainerStatuses": [reported]}), &reported);
    let pod = with_status(&created(json!({"volumes": [volume]})).unwrap(), status).unwrap();
    assert_eq!(pod.to_string().matches(r#""1m""#).count(), 5, "{pod}");
}

#[test]
fn conditions_of_one_type_keep_their_own_generations() {
    let conditions = |generations: [i64; 2]| {
        let list: Value = generations
            .iter()
            .map(|n| json!({"type": "A", "observedGeneration": *n}))
            .collect();
        json!({"conditions": list})
    };
    let old = with_status(&created(json!({})).unwrap(), conditions([3, 4])).unwrap();
    assert_eq!(with_status(&old, conditions([0, 0])).unwrap(), old);
}

#[test]
fn an_undeclared_container_may_restart_only_without_restart_rules() {
    let state = |state: Value| json!({"status": {"containerStatuses": [{"name": "other", "state": state}]}});
    let pod = created(json!({})).unwrap();
    let [old, new] = [json!({"terminated": {}}), json!({"running": {}})].map(|to| merged(pod.clone(), &state(to)));
    let [off, on] = positions(Gate::ContainerRestartRules);
    write(new.clone(), Some(&old), "status", off).unwrap();
    assert_rejected(write(new, Some(&old), "status", on), "may not be transitioned");
}

#[test]
fn a_rejected_resize_reports_only_its_cause() {
    let old = created(json!({})).unwrap();
    for (spec, cause) in [
        (json!({"containers": [{"resources": {"claims": [{"name": "unknown"}]}}]}), "Not found"),
        (json!({"containers": [{"name": "renamed"}], "dnsPolicy": "ignored"}), "may not be renamed"),
    ] {
        let errors = update(&old, "resize", json!({"spec": spec}), Features::default()).unwrap_err();
        assert!(errors.contains(cause) && errors.lines().count() == 1, "{errors}");
    }
}

#[test]
fn later_releases_resize_a_container_that_has_claims() {
    let resources = json!({"requests": {"cpu": "1"}, "claims": [{"name": "gpu"}]});
    let claims = json!([{"name": "gpu", "resourceClaimName": "gpu"}]);
    let old = created(json!({"containers": [{"resources": resources}], "resourceClaims": claims})).unwrap();
    let patch = json!({"spec": {"containers": [{"resources": {"requests": {"cpu": "2"}}}]}});
    assert_eq!(releases().map(|features| update(&old, "resize", patch.clone(), features).is_ok()), [false, true]);
}
