//! The rules in which kube-apiserver 1.35 differs from 1.36, or that only its gates show.

use kuorum_apiserver_options::Config;
use kuorum_schema::features::Release;
use kuorum_schema::json;

use crate::custom_resources::{CRDS, create_crd, widget_crd};
use crate::harness::{MERGE, Server, emulating};

const V1_35: Release = Release::new(35);
const V1_36: Release = Release::new(36);

async fn start(release: Release, gate: &str) -> Server {
    Server::with_config(Config {
        feature_gates: vec![gate.to_owned()],
        runtime_config: vec!["certificates.k8s.io/v1beta1=true".to_owned()],
        ..emulating(release)
    })
    .await
}

#[tokio::test]
async fn a_job_without_the_condition_suspended_is_resized_only_from_1_36() {
    let jobs = "/apis/batch/v1/namespaces/default/jobs";
    let job = |cpu: &str| {
        let container = json!({"name": "c", "image": "i", "resources": {"limits": {"cpu": cpu}}});
        let template = json!({"spec": {"restartPolicy": "Never", "containers": [container]}});
        json!({"metadata": {"name": "a"}, "spec": {"suspend": true, "template": template}})
    };

    for (release, code) in [(V1_35, 422), (V1_36, 200)] {
        let server = start(release, "MutablePodResourcesForSuspendedJobs=true").await;
        server.post(jobs, &job("1")).await.is(201);
        server.patch(&format!("{jobs}/a"), MERGE, &job("2")).await.is(code);
    }
}

#[tokio::test]
async fn a_csi_driver_gets_no_default_for_a_field_that_its_release_lacks() {
    for (release, has_field) in [(V1_35, false), (V1_36, true)] {
        let server = start(release, "VolumeLimitScaling=true").await;
        let driver = json!({"metadata": {"name": "a"}});
        let created = server.post("/apis/storage.k8s.io/v1/csidrivers", &driver).await.is(201).json();
        assert_eq!(created.to_string().contains("preventPodSchedulingIfMissing"), has_field, "{created}");
    }
}

#[tokio::test]
async fn a_pod_certificate_request_without_a_key_is_told_of_the_fields_of_its_release() {
    let requests = "/apis/certificates.k8s.io/v1beta1/namespaces/default/podcertificaterequests";
    for (release, expected) in [(V1_35, "spec.pkixPublicKey: Invalid value"), (V1_36, "one of (stubPKCS10Request)")] {
        let server = start(release, "PodCertificateRequest=true").await;
        let response = server.post(requests, &json!({"metadata": {"name": "a"}})).await;
        let message = response.is(422).message();
        assert!(message.contains(expected), "{message}");
    }
}

#[tokio::test]
async fn empty_shared_counters_conflict_with_devices_only_while_their_gate_is_on() {
    let pool = json!({"name": "p", "resourceSliceCount": 1});
    let spec =
        json!({"driver": "d.io", "nodeName": "n", "pool": pool, "devices": [{"name": "d"}], "sharedCounters": []});
    let slice = json!({"metadata": {"name": "a"}, "spec": spec});
    for (gate, code) in [("DRAPartitionableDevices=false", 201), ("DRAPartitionableDevices=true", 422)] {
        let server = start(V1_35, gate).await;
        server.post("/apis/resource.k8s.io/v1/resourceslices", &slice).await.is(code);
    }
}

/// A storage version migration relies on that, to learn whether the CRD has changed meanwhile.
#[tokio::test]
async fn the_status_of_a_crd_keeps_its_observed_generation_while_that_gate_is_off() {
    let server = start(V1_35, "CRDObservedGenerationTracking=false").await;
    let crd = widget_crd(json!({"type": "object"}));
    create_crd(&server, &crd).await;

    let path = format!("{CRDS}/{}/status", crd["metadata"]["name"].as_str().unwrap());
    let patch = json!({"status": {"observedGeneration": 1}});
    let patched = server.patch(&path, MERGE, &patch).await.is(200).json();
    assert_eq!(patched["status"]["observedGeneration"], 1);
}
