//! Parses `--runtime-config`, which turns API versions and resources on and off. Upstream: `MergeAPIResourceConfigs`.

use std::collections::BTreeMap;

use kuorum_go_syntax::parse_bool;
use kuorum_kinds::builtin::GROUP_VERSIONS;
use kuorum_kinds::custom::compare_versions;
use kuorum_kinds::descriptor::ResourceDescriptor;
use kuorum_kinds::registry::{Registry, UnknownKind};
use kuorum_schema::features::{Features, Release};

const ALL: &str = "api/all";
const GA: &str = "api/ga";
const BETA: &str = "api/beta";
const ALPHA: &str = "api/alpha";
const WILDCARDS: [&str; 4] = [ALL, GA, BETA, ALPHA];

/// The subresources that Pods can be scheduled and run without.
pub(crate) const OPTIONAL_POD_SUBRESOURCES: [&str; 9] =
    ["attach", "dynamic", "ephemeralcontainers", "eviction", "exec", "log", "portforward", "proxy", "resize"];

const FLOW_CONTROL: &str = "flowcontrol.apiserver.k8s.io/v1";

/// The versions that kube-apiserver knows and kuorum does not serve, by group.
const OTHER_VERSIONS: &[(&str, &[&str])] = &[
    ("admission.k8s.io", &["v1", "v1beta1"]),
    ("apiextensions.k8s.io", &["v1beta1"]),
    ("apiregistration.k8s.io", &["v1beta1"]),
    ("apps", &["v1beta1", "v1beta2"]),
    ("authentication.k8s.io", &["v1alpha1", "v1beta1"]),
    ("authorization.k8s.io", &["v1beta1"]),
    ("batch", &["v1beta1"]),
    ("discovery.k8s.io", &["v1beta1"]),
    ("events.k8s.io", &["v1beta1"]),
    ("extensions", &["v1beta1"]),
    ("flowcontrol.apiserver.k8s.io", &["v1beta1", "v1beta2", "v1beta3"]),
    ("imagepolicy.k8s.io", &["v1alpha1"]),
    ("node.k8s.io", &["v1beta1"]),
    ("policy", &["v1beta1"]),
    ("rbac.authorization.k8s.io", &["v1alpha1", "v1beta1"]),
];

/// The value of `--runtime-config`: whether each key is on. Keys of the core group start with `api/v1`.
#[derive(Debug, Default)]
pub struct RuntimeConfig {
    settings: BTreeMap<String, bool>,
    /// `--emulation-forward-compatible`.
    pub(crate) serves_successors: bool,
    /// `--runtime-config-emulation-forward-compatible`.
    pub(crate) serves_named_later_versions: bool,
    /// `--disable-pod-subresources`.
    pub(crate) disabled_pod_subresources: Vec<String>,
}

impl RuntimeConfig {
    /// Parses `key=value` pairs. The last value of a key wins.
    pub fn parse(settings: &[String]) -> Result<Self, String> {
        let settings = settings.iter().filter(|setting| !setting.trim().is_empty());
        let settings = settings.map(|setting| parse_setting(setting)).collect::<Result<_, _>>()?;
        let mut config = RuntimeConfig { settings, ..RuntimeConfig::default() };
        // Upstream ignores this key.
        config.settings.remove("api/legacy");

        if let Some(key) = config.settings.keys().find(|key| !has_known_version(key)) {
            return Err(format!("the group or version of {key} is unknown"));
        }

        // Clients start their discovery at the core group, and the server's own objects need namespaces.
        if !descriptors().any(|descriptor| descriptor.is_namespace && config.enables(descriptor)) {
            return Err("the server cannot run without namespaces: add api/v1/namespaces=true".to_owned());
        }
        Ok(config)
    }

    /// Builds the registry of what is served under `features`.
    pub fn registry(&self, features: Features) -> Result<Registry, UnknownKind> {
        Registry::build(features, &|descriptor| self.serves(descriptor, features), &|descriptor| {
            self.without_disabled_subresources(descriptor)
        })
    }

    fn without_disabled_subresources(&self, mut descriptor: ResourceDescriptor) -> ResourceDescriptor {
        let disabled = &self.disabled_pod_subresources;
        if (descriptor.group, descriptor.plural) == ("", "pods") && !disabled.is_empty() {
            let mut served = descriptor.subresources.to_vec();
            served.retain(|subresource| !disabled.iter().any(|name| name == subresource.name));
            // A process builds one registry for each release that it serves.
            descriptor.subresources = served.leak();
        }
        descriptor
    }

    /// Whether the resource is served in this version.
    pub fn serves(&self, descriptor: &ResourceDescriptor, features: Features) -> bool {
        self.enables(descriptor) && (descriptor.is_available(features) || self.is_brought_forward(descriptor, features))
    }

    /// Whether a flag adds this version from a later release. Upstream: `shouldServeBasedOnVersionIntroduced`.
    ///
    /// The release must have the resource in another version, because its admission and authorization follow the
    /// release.
    fn is_brought_forward(&self, later: &ResourceDescriptor, features: Features) -> bool {
        if later.since <= features.release() || !later.exists_in(Release::LATEST) {
            return false;
        }

        let [resource, version, ..] = keys(later);
        let is_named = [resource, version].iter().any(|key| self.settings.get(key) == Some(&true));
        let versions = || descriptors().filter(|other| other.group == later.group && other.plural == later.plural);
        if self.serves_named_later_versions && is_named {
            return versions().any(|other| other.is_available(features));
        }

        let mut predecessors = versions().filter(|other| compare_versions(later.version, other.version).is_lt());
        self.serves_successors && predecessors.any(|other| stage_key(other) != ALPHA && self.serves(other, features))
    }

    /// Whether the resource is on. The most specific key decides, and without one only GA versions are on.
    fn enables(&self, descriptor: &ResourceDescriptor) -> bool {
        let decided = keys(descriptor).iter().find_map(|key| self.settings.get(key).copied());
        decided.unwrap_or(stage_key(descriptor) == GA)
    }

    /// Explains each key that enables more than is served, or that disables a misspelled resource.
    pub fn warnings(&self, features: Features) -> Vec<String> {
        let warning = |(key, enabled): (&String, &bool)| {
            if *enabled {
                let mut covered = descriptors().filter(|descriptor| keys(descriptor).contains(key));
                if covered.any(|descriptor| self.is_brought_forward(descriptor, features)) {
                    return None;
                }
                return Some(format!("--runtime-config enables {key}, but {}", problem(key, features)?));
            }

            let version = key.rsplit_once('/')?.0;
            (version.contains('/') && is_served(version) && !is_served(key))
                .then(|| format!("--runtime-config disables {key}, but kuorum serves no such resource"))
        };
        self.settings.iter().filter_map(warning).collect()
    }

    /// Returns the key that turns off the API version of API Priority and Fairness, if one does.
    pub(crate) fn key_that_disables_flow_control(&self) -> Option<&str> {
        let deciding = [FLOW_CONTROL, GA, ALL]
            .into_iter()
            .find(|key| self.settings.contains_key(*key))?;
        (!self.settings[deciding]).then_some(deciding)
    }
}

/// Whether the key covers a resource of any release.
fn is_served(key: &str) -> bool {
    descriptors().any(|descriptor| keys(descriptor).iter().any(|own| own == key))
}

fn has_known_version(key: &str) -> bool {
    let mut parts = key.split('/');
    let group = parts.next().unwrap_or_default();
    let version = parts.next().unwrap_or_default();
    WILDCARDS.contains(&key)
        || is_served(&format!("{group}/{version}"))
        || OTHER_VERSIONS
            .iter()
            .any(|(other, versions)| *other == group && versions.contains(&version))
}

/// A key without a value is on, unless it is a wildcard. The core group may lack its prefix `api/`.
fn parse_setting(setting: &str) -> Result<(String, bool), String> {
    let (key, value) = setting.split_once('=').unwrap_or((setting, ""));
    let key = key.trim().trim_start_matches('/');
    let value = value.trim();
    let enabled = match value {
        _ if WILDCARDS.contains(&key) => value.parse().ok(),
        "" => Some(true),
        _ => parse_bool(value),
    };
    let enabled = enabled.ok_or_else(|| format!("the value of {key} is neither true nor false"))?;
    let key = if key == "v1" || key.starts_with("v1/") {
        format!("api/{key}")
    } else {
        key.to_owned()
    };

    match key.split('/').count() {
        2 | 3 if key == key.to_lowercase() => Ok((key, enabled)),
        _ => Err(format!("{key} is not of the form group/version or group/version/resource, in lower case")),
    }
}

fn descriptors() -> impl Iterator<Item = &'static ResourceDescriptor> {
    GROUP_VERSIONS.iter().flat_map(|version| version.kinds)
}

/// Returns the keys that cover a resource, the most specific first.
fn keys(descriptor: &ResourceDescriptor) -> [String; 4] {
    let group = if descriptor.group.is_empty() { "api" } else { descriptor.group };
    let version = format!("{group}/{}", descriptor.version);
    [format!("{version}/{}", descriptor.plural), version, stage_key(descriptor).to_owned(), ALL.to_owned()]
}

fn stage_key(descriptor: &ResourceDescriptor) -> &'static str {
    match descriptor.version {
        version if version.contains("alpha") => ALPHA,
        version if version.contains("beta") => BETA,
        _ => GA,
    }
}

fn problem(key: &str, features: Features) -> Option<String> {
    let release = features.release();
    let existing = descriptors().filter(|descriptor| descriptor.exists_in(release));
    let covered: Vec<_> = existing
        .filter(|descriptor| keys(descriptor).iter().any(|own| own == key))
        .collect();
    if covered.iter().any(|descriptor| descriptor.is_available(features)) {
        return None;
    }

    Some(match covered.iter().find_map(|descriptor| descriptor.gate) {
        Some(gate) => format!("the feature gate {gate} is off"),
        None => format!("kuorum does not serve it in Kubernetes {release}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<RuntimeConfig, String> {
        RuntimeConfig::parse(&text.split(',').map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn the_most_specific_key_decides() {
        const CLAIMS: &str = "resource.k8s.io/v1beta1/resourceclaims";
        for (settings, resource, expected) in [
            ("", "batch/v1/jobs", true),
            ("", CLAIMS, false),
            ("resource.k8s.io/v1beta1", CLAIMS, true),
            ("api/beta=true", CLAIMS, true),
            ("api/alpha=true", CLAIMS, false),
            ("api/beta=false,api/all=true", CLAIMS, false),
            ("resource.k8s.io/v1beta1=True,api/beta=false", CLAIMS, true),
            ("api/all=false,v1=true", "batch/v1/jobs", false),
            ("api/all=false,api/ga=true", "batch/v1/jobs", true),
            ("batch/v1/jobs=true,batch/v1=0", "batch/v1/jobs", true),
            ("batch/v1/jobs=true,batch/v1=0", "batch/v1/cronjobs", false),
            ("batch/v1=false,batch/v1=true", "batch/v1/jobs", true),
            ("v1/secrets=false", "api/v1/secrets", false),
            ("api/legacy=false", "api/v1/secrets", true),
        ] {
            let descriptor = descriptors().find(|descriptor| keys(descriptor)[0] == resource).unwrap();
            assert_eq!(parse(settings).unwrap().enables(descriptor), expected, "{settings}: {resource}");
        }
    }

    #[test]
    fn bad_syntax_unknown_versions_and_disabled_namespaces_are_rejected() {
        for (settings, reason) in [
            ("api/all=false", "namespaces"),
            ("v1/namespaces=false", "namespaces"),
            ("apps/v1/Deployments=false", "lower case"),
            ("apps=false", "group/version"),
            ("apps/v1=no", "neither true nor false"),
            ("api/all", "neither true nor false"),
            ("batsh/v1=false", "the group or version of batsh/v1 is unknown"),
            ("batch/v9/jobs=false", "is unknown"),
        ] {
            assert!(parse(settings).unwrap_err().contains(reason), "{settings}");
        }
    }

    #[test]
    fn keys_that_enable_more_than_is_served_are_named() {
        let warnings = |settings| parse(settings).unwrap().warnings(Features::defaults(Release::new(36))).concat();
        assert_eq!(warnings("api/all=true,api/alpha=true,apps/v1,resource.k8s.io/v1beta1,batch/v1beta1=false"), "");

        for (settings, warning) in [
            ("batch/v1beta1", "enables batch/v1beta1, but kuorum does not serve it in Kubernetes 1.36"),
            ("batch/v1/cronjob=false", "disables batch/v1/cronjob, but kuorum serves no such resource"),
            ("storagemigration.k8s.io/v1", "does not serve it in Kubernetes 1.36"),
            ("certificates.k8s.io/v1beta1/clustertrustbundles", "the feature gate ClusterTrustBundle is off"),
        ] {
            assert!(warnings(settings).contains(warning), "{settings}: {}", warnings(settings));
        }
    }
}
