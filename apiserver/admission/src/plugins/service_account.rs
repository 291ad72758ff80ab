//! The ServiceAccount plugin ensures that every pod has an existing service account, mounts the account's token, adds
//! its image pull secrets and enforces its list of mountable secrets.

use std::collections::BTreeSet;
use std::time::Duration;

use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_apiserver_state::objects::fence;
use kuorum_apiserver_state::objects::identity::generate_name;
use kuorum_kinds::pod_template::{container_list, container_list_mut};
use kuorum_schema::api::Items;
use kuorum_schema::api::core_v1::{
    ConfigMapProjection, Container, DownwardAPIProjection, DownwardAPIVolumeFile, KeyToPath, LocalObjectReference,
    ObjectFieldSelector, Pod, PodSpec, ProjectedVolumeSource, ServiceAccountTokenProjection, Volume, VolumeMount,
    VolumeProjection,
};
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;
use kuorum_schema::patch::gofmt::quote;
use kuorum_schema::{Value, object};
use serde::Deserialize;
use tokio::time::Instant;

use crate::lister::{Lister, Metadata, null_as_default};
use crate::{AdmissionFuture, Operation, Plugin, Review, reject};

pub struct ServiceAccount;

const ACCOUNTS: Lister = Lister("", "v1", "serviceaccounts");
/// The account of pods that specify none. Its controller creates it shortly after the namespace, so admission waits for
/// it.
const DEFAULT_ACCOUNT: &str = "default";
const DEFAULT_WAIT: Duration = Duration::from_secs(2);
/// The annotation of mirror pods, which represent a kubelet's static pods.
const MIRROR_ANNOTATION: &str = "kubernetes.io/config.mirror";
const ENFORCE_SECRETS_ANNOTATION: &str = "kubernetes.io/enforce-mountable-secrets";

const VOLUME_PREFIX: &str = "kube-api-access-";
const MOUNT_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// One hour plus seven seconds. The unusual value identifies tokens of volumes that this plugin injected.
const TOKEN_SECONDS: i64 = 3607;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Account {
    metadata: Metadata,
    #[serde(deserialize_with = "null_as_default")]
    secrets: Vec<Reference>,
    #[serde(deserialize_with = "null_as_default")]
    image_pull_secrets: Vec<Reference>,
    automount_service_account_token: Option<bool>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Reference {
    #[serde(deserialize_with = "null_as_default")]
    name: String,
}

impl Plugin for ServiceAccount {
    fn name(&self) -> &'static str {
        "ServiceAccount"
    }

    fn admit<'a>(
        &'a self,
        review: &'a mut Review<'_>,
        object: Option<&'a mut Value>,
        _old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        if !review.creates("", "Pod") {
            return None;
        }
        let pod = Pod::of_mut(object?);
        if is_mirror(pod) {
            return check_mirror(pod).err().map(|reason| reject(review.forbidden_for(pod, reason)));
        }

        let review: &'a Review<'_> = review;
        if pod.spec().service_account_name().is_empty() {
            let spec = pod.spec_mut().or_insert();
            // Keep the deprecated `serviceAccount` alias in sync.
            spec.service_account_name_mut().set(DEFAULT_ACCOUNT);
            spec.service_account_mut().set(DEFAULT_ACCOUNT);
        }

        let name = pod.spec().service_account_name().to_owned();
        Some(Box::pin(async move {
            let account = get_account(review, &name).await.map_err(|error| {
                error.map_final(|error| review.forbidden_for(pod, lookup_failure(review, &name, &error)))
            })?;
            apply_account(pod, &account);
            check_secrets(pod, &account, review.request.app.features())
                .map_err(|reason| review.forbidden_for(pod, reason))
        }))
    }

    fn validate<'a>(
        &'a self,
        review: &'a Review<'_>,
        object: Option<&'a Value>,
        old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        let adds_container = review.operation == Operation::Update
            && review.subresource == "ephemeralcontainers"
            && review.is_kind("", "Pod");
        if !adds_container && !review.creates("", "Pod") {
            return None;
        }

        let pod = Pod::of(object?);
        if !adds_container && is_mirror(pod) {
            return check_mirror(pod).err().map(|reason| reject(review.forbidden(reason)));
        }

        let name = pod.spec().service_account_name();
        if name.is_empty() {
            let reason = format!("no service account specified for pod {}/{}", review.namespace, review.name);
            return Some(reject(review.forbidden(reason)));
        }

        let features = review.request.app.features();
        let check = move |account: &Account| match adds_container {
            true if features.has(Change::ALL_SECRETS_MOUNTABLE) => check_mountable(pod, old.map(Pod::of), account),
            true => check_ephemeral_secrets(pod, account),
            false => check_secrets(pod, account, features),
        };
        // Fast path: the account is cached for all but the first pods of a namespace.
        if let Ok(Some(cached)) = cached_account(review.request, review.namespace, name) {
            return check(&cached).err().map(|reason| reject(review.forbidden(reason)));
        }

        Some(Box::pin(async move {
            let account = get_account(review, name)
                .await
                .map_err(|error| error.map_final(|error| review.forbidden(lookup_failure(review, name, &error))))?;
            check(&account).map_err(|reason| review.forbidden(reason))
        }))
    }
}

fn cached_account(request: &ResourceRequest<'_>, namespace: &str, name: &str) -> Result<Option<Account>, ApiError> {
    ACCOUNTS.get_in(request, namespace, name)
}

fn lookup_failure(review: &Review<'_>, name: &str, error: &ApiError) -> String {
    format!("error looking up service account {}/{name}: {error}", review.namespace)
}

/// Looks up a service account, waiting briefly if it is the default one.
async fn get_account(review: &Review<'_>, name: &str) -> Result<Account, ApiError> {
    let request = review.request;
    let namespace = review.namespace;
    let lookup = || cached_account(request, namespace, name);
    if let Some(account) = lookup()? {
        return Ok(account);
    }

    // The account may have just been created through another front-end.
    let mut revision = fence(request.app, request.deadline).await?;
    let until = if name == DEFAULT_ACCOUNT {
        (Instant::now() + DEFAULT_WAIT).min(request.deadline)
    } else {
        Instant::now()
    };

    loop {
        if let Some(account) = lookup()? {
            return Ok(account);
        }
        if !request.app.cache.wait_for_revision(revision + 1, until).await {
            return Err(ApiError::not_found("", "serviceaccount", name));
        }
        revision = request.app.cache.revision();
    }
}

fn is_mirror(pod: &Pod) -> bool {
    pod.metadata().annotations().contains_key(MIRROR_ANNOTATION)
}

/// Validates a mirror pod. A static pod has no API permissions, so it may not reference accounts or secrets.
fn check_mirror(pod: &Pod) -> Result<(), &'static str> {
    if !pod.spec().service_account_name().is_empty() {
        return Err("a mirror pod may not reference service accounts");
    }
    if crate::references::secrets(pod).next().is_some() {
        return Err("a mirror pod may not reference secrets");
    }
    if crate::references::projections(pod.spec()).any(|source| source.service_account_token().is_object()) {
        return Err("a mirror pod may not use ServiceAccountToken volume projections");
    }
    Ok(())
}

/// Adds the account's token volume and image pull secrets to a pod.
fn apply_account(pod: &mut Pod, account: &Account) {
    let automount = pod.spec().automount_service_account_token();
    let spec = pod.spec_mut().or_insert();
    if automount.or(account.automount_service_account_token).unwrap_or(true) {
        mount_token(spec);
    }

    if spec.image_pull_secrets().is_empty() && !account.image_pull_secrets.is_empty() {
        let secrets: Vec<Value> = account
            .image_pull_secrets
            .iter()
            .map(|s| object!(LocalObjectReference { NAME: s.name }))
            .collect();
        spec.image_pull_secrets_mut().set(secrets);
    }
}

/// Mounts a projected token into every container that has no mount at the token path. Upstream:
/// `mountServiceAccountToken`.
fn mount_token(spec: &mut PodSpec) {
    let existing = spec.volumes().iter().map(|v| v.name());
    let existing = existing
        .into_iter()
        .find(|name| name.starts_with(VOLUME_PREFIX))
        .map(str::to_owned);
    let name = existing.clone().unwrap_or_else(|| generate_name(VOLUME_PREFIX));
    let mount = object!(VolumeMount { NAME: name, READ_ONLY: true, MOUNT_PATH: MOUNT_PATH });
    let mut used = false;

    for list in [PodSpec::INIT_CONTAINERS, PodSpec::CONTAINERS] {
        for container in container_list_mut(spec, list) {
            if !container.volume_mounts().iter().any(|mount| mount.mount_path() == MOUNT_PATH) {
                container.volume_mounts_mut().push(mount.clone());
                used = true;
            }
        }
    }

    if used && existing.is_none() {
        spec.volumes_mut().push(token_volume(&name));
    }
}

fn token_volume(name: &str) -> Value {
    object!(Volume {
        NAME: name,
        PROJECTED: ProjectedVolumeSource {
            DEFAULT_MODE: 0o644,
            SOURCES: [
                VolumeProjection {
                    SERVICE_ACCOUNT_TOKEN: ServiceAccountTokenProjection {
                        EXPIRATION_SECONDS: TOKEN_SECONDS,
                        PATH: "token"
                    }
                },
                VolumeProjection {
                    CONFIG_MAP: ConfigMapProjection {
                        NAME: "kube-root-ca.crt",
                        ITEMS: [KeyToPath { KEY: "ca.crt", PATH: "ca.crt" }]
                    }
                },
                VolumeProjection {
                    DOWNWARD_API: DownwardAPIProjection {
                        ITEMS: [DownwardAPIVolumeFile {
                            PATH: "namespace",
                            FIELD_REF: ObjectFieldSelector { API_VERSION: "v1", FIELD_PATH: "metadata.namespace" },
                        }]
                    }
                },
            ]
        }
    })
}

impl Account {
    fn enforces_secrets(&self) -> bool {
        let value = self
            .metadata
            .annotations
            .get(ENFORCE_SECRETS_ANNOTATION)
            .map(String::as_str)
            .unwrap_or_default();
        matches!(value, "1" | "t" | "T" | "true" | "TRUE" | "True")
    }
}

/// If the account enforces mountable secrets, checks that the pod uses only those it lists. Upstream:
/// `limitSecretReferences`.
fn check_secrets(pod: &Pod, account: &Account, features: Features) -> Result<(), String> {
    if !account.enforces_secrets() {
        return Ok(());
    }
    if features.has(Change::ALL_SECRETS_MOUNTABLE) {
        check_mountable(pod, None, account)?;
    }

    let owner = &account.metadata.name;
    let mountable: BTreeSet<&str> = account.secrets.iter().map(|s| s.name.as_str()).collect();
    for volume in pod.spec().volumes() {
        let secret = volume.secret();
        let name = secret.secret_name();
        if secret.is_object() && !mountable.contains(name) {
            return Err(format!(
                "volume with secret.secretName=\"{name}\" is not allowed because service account {owner} does not reference that secret"
            ));
        }
    }

    check_environment(pod.spec().init_containers(), "init container", &mountable, owner)?;
    check_environment(pod.spec().containers(), "container", &mountable, owner)?;
    let pullable: BTreeSet<&str> = account.image_pull_secrets.iter().map(|s| s.name.as_str()).collect();
    for (index, secret) in pod.spec().image_pull_secrets().iter().enumerate() {
        let name = secret.name();
        if !pullable.contains(name) {
            return Err(format!(
                "imagePullSecrets[{index}].name=\"{name}\" is not allowed because service account {owner} does not reference that imagePullSecret"
            ));
        }
    }
    Ok(())
}

/// Checks every secret that the pod mounts or reads, unless `old` did. Upstream: `checkMountableSecrets`.
fn check_mountable(pod: &Pod, old: Option<&Pod>, account: &Account) -> Result<(), String> {
    if !account.enforces_secrets() {
        return Ok(());
    }

    let mut secrets: BTreeSet<&str> = crate::references::mounted_secrets(pod).collect();
    let stored = old.into_iter().flat_map(crate::references::mounted_secrets);
    for allowed in stored.chain(account.secrets.iter().map(|secret| secret.name.as_str())) {
        secrets.remove(allowed);
    }
    if secrets.is_empty() {
        return Ok(());
    }

    let names = secrets.into_iter().map(quote).collect::<Vec<_>>().join(" ");
    let owner = &account.metadata.name;
    Err(format!(
        "pod references secrets [{names}] which are not allowed because service account {owner} does not reference them"
    ))
}

/// Like [`check_secrets`], for ephemeral containers.
fn check_ephemeral_secrets(pod: &Pod, account: &Account) -> Result<(), String> {
    if !account.enforces_secrets() {
        return Ok(());
    }

    let mountable: BTreeSet<&str> = account.secrets.iter().map(|s| s.name.as_str()).collect();
    check_environment(
        container_list(pod.spec(), PodSpec::EPHEMERAL_CONTAINERS),
        "ephemeral container",
        &mountable,
        &account.metadata.name,
    )
}

fn check_environment(
    containers: Items<'_, &Container>,
    container_type: &str,
    mountable: &BTreeSet<&str>,
    owner: &str,
) -> Result<(), String> {
    for container in containers {
        let name = container.name();
        let reject = |via: String, secret: &str| {
            Err(format!(
                "{container_type} {name} with {via} referencing secret.secretName=\"{secret}\" is not allowed because service account {owner} does not reference that secret"
            ))
        };
        for variable in container.env() {
            let key = variable.value_from().secret_key_ref();
            let secret = key.name();
            if key.is_object() && !mountable.contains(secret) {
                return reject(format!("envVar {}", variable.name()), secret);
            }
        }

        for source in container.env_from() {
            let reference = source.secret_ref();
            let secret = reference.name();
            if reference.is_object() && !mountable.contains(secret) {
                return reject("envFrom".to_owned(), secret);
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    fn account(value: Value) -> Account {
        kuorum_schema::value::from_value(&value).unwrap()
    }

    #[test]
    fn a_token_is_mounted_unless_the_path_is_taken() {
        let mut spec = json!({
            "initContainers": [{"name": "i"}],
            "containers": [{"name": "a"}, {"name": "b", "volumeMounts": [{"name": "own", "mountPath": MOUNT_PATH}]}],
        });
        mount_token(PodSpec::of_mut(&mut spec));
        let name = spec["volumes"][0]["name"].as_str().unwrap_or_default().to_owned();
        assert!(name.starts_with(VOLUME_PREFIX) && name.len() == VOLUME_PREFIX.len() + 5, "{name}");

        let mount = json!([{"name": name, "readOnly": true, "mountPath": MOUNT_PATH}]);
        assert_eq!(
            (&spec["initContainers"][0]["volumeMounts"], &spec["containers"][0]["volumeMounts"]),
            (&mount, &mount)
        );
        assert_eq!(spec["containers"][1]["volumeMounts"][0]["name"], "own");
        assert_eq!(spec["volumes"][0], token_volume(&name));

        // Admission is idempotent: a pod that already has the volume does not get a second one.
        let before = spec.clone();
        mount_token(PodSpec::of_mut(&mut spec));
        assert_eq!(spec, before);
    }

    #[test]
    fn pod_automount_overrides_the_account() {
        let cases = [
            (None, None, true),
            (None, Some(false), false),
            (Some(true), Some(false), true),
            (Some(false), Some(true), false),
        ];

        for (pod_setting, account_setting, expected) in cases {
            let mut pod = json!({"spec": {"containers": [{"name": "c"}], "automountServiceAccountToken": pod_setting}});
            apply_account(
                Pod::of_mut(&mut pod),
                &account(json!({"automountServiceAccountToken": account_setting, "imagePullSecrets": [{"name": "p"}]})),
            );
            assert_eq!(pod["spec"]["volumes"].is_set(), expected, "{pod_setting:?} {account_setting:?}");
            assert_eq!(pod["spec"]["imagePullSecrets"], json!([{"name": "p"}]));
        }

        let mut with_own_secrets = json!({"spec": {"imagePullSecrets": [{"name": "mine"}]}});
        apply_account(Pod::of_mut(&mut with_own_secrets), &account(json!({"imagePullSecrets": [{"name": "p"}]})));
        assert_eq!(with_own_secrets["spec"]["imagePullSecrets"], json!([{"name": "mine"}]));
    }

    #[test]
    fn mirror_pods_cannot_reference_accounts_or_secrets() {
        let cases = [
            (json!({}), None),
            (json!({"serviceAccountName": "x"}), Some("a mirror pod may not reference service accounts")),
            (json!({"volumes": [{"secret": {"secretName": "s"}}]}), Some("a mirror pod may not reference secrets")),
            (json!({"imagePullSecrets": [{"name": "s"}]}), Some("a mirror pod may not reference secrets")),
            (
                json!({"volumes": [{"projected": {"sources": [{"serviceAccountToken": {"path": "t"}}]}}]}),
                Some("a mirror pod may not use ServiceAccountToken volume projections"),
            ),
        ];
        for (spec, expected) in cases {
            assert_eq!(check_mirror(Pod::of(&json!({"spec": spec}))).err(), expected, "{spec}");
        }
    }

    #[test]
    fn an_account_can_limit_secrets() {
        let strict = account(json!({
            "metadata": {"name": "sa", "annotations": {ENFORCE_SECRETS_ANNOTATION: "true"}},
            "secrets": [{"name": "ok"}], "imagePullSecrets": [{"name": "pull"}],
        }));

        let env =
            |name: &str| json!([{"name": "c", "env": [{"name": "V", "valueFrom": {"secretKeyRef": {"name": name}}}]}]);
        let env_from = |name: &str| json!([{"name": "c", "envFrom": [{"secretRef": {"name": name}}]}]);
        let message = |container_type: &str, name: &str| {
            format!(
                "{container_type} referencing secret.secretName=\"{name}\" is not allowed because service account sa does not reference that secret"
            )
        };

        let cases = [
            (json!({"containers": env("ok"), "imagePullSecrets": [{"name": "pull"}]}), None),
            (json!({"containers": env("no")}), Some(message("container c with envVar V", "no"))),
            (json!({"initContainers": env_from("no")}), Some(message("init container c with envFrom", "no"))),
            (
                json!({"volumes": [{"secret": {"secretName": "no"}}]}),
                Some("volume with secret.secretName=\"no\" is not allowed because service account sa does not reference that secret".to_owned()),
            ),
            (
                json!({"imagePullSecrets": [{"name": "ok"}]}),
                Some("imagePullSecrets[0].name=\"ok\" is not allowed because service account sa does not reference that imagePullSecret".to_owned()),
            ),
        ];

        for (spec, expected) in cases {
            let pod = json!({"spec": spec});
            assert_eq!(check_secrets(Pod::of(&pod), &strict, Features::default()).err(), expected, "{pod}");
            assert_eq!(
                check_secrets(
                    Pod::of(&pod),
                    &account(json!({"metadata": {"annotations": {ENFORCE_SECRETS_ANNOTATION: "no"}}})),
                    Features::default()
                ),
                Ok(())
            );
        }

        let debug = json!({"spec": {"ephemeralContainers": env("no")}});
        assert_eq!(
            check_ephemeral_secrets(Pod::of(&debug), &strict),
            Err(message("ephemeral container c with envVar V", "no"))
        );
        assert_eq!(
            check_ephemeral_secrets(Pod::of(&json!({"spec": {"ephemeralContainers": env("ok")}})), &strict),
            Ok(())
        );
    }
}
