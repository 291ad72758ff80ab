//! The admission plugins of kube-apiserver: their names, order, default state and constructors.

use anyhow::Context;
use kuorum_apiserver_options::ConfigError;
use kuorum_schema::Value;

use super::Plugin;
use super::dynamic::mutating_policies::MutatingPolicies;
use super::dynamic::mutating_webhooks::MutatingWebhooks;
use super::dynamic::validating_policies::ValidatingPolicies;
use super::dynamic::validating_webhooks::ValidatingWebhooks;
use super::settings::{FLAG, PluginSettings};
use crate::plugins::always::{AlwaysDeny, NoOpPlugin};
use crate::plugins::always_pull_images::AlwaysPullImages;
use crate::plugins::certificate_subject_restriction::CertificateSubjectRestriction;
use crate::plugins::cluster_trust_bundle_attest::ClusterTrustBundleAttest;
use crate::plugins::default_toleration_seconds::DefaultTolerationSeconds;
use crate::plugins::deny_service_external_ips::DenyServiceExternalIps;
use crate::plugins::event_rate_limit::EventRateLimit;
use crate::plugins::extended_resource_toleration::ExtendedResourceToleration;
use crate::plugins::image_policy_webhook::ImagePolicyWebhook;
use crate::plugins::lifecycle::NamespaceLifecycle;
use crate::plugins::limit_pod_hard_anti_affinity_topology::LimitPodHardAntiAffinityTopology;
use crate::plugins::limit_ranger::LimitRanger;
use crate::plugins::namespace_existence::{NamespaceAutoProvision, NamespaceExists};
use crate::plugins::node_restriction::NodeRestriction;
use crate::plugins::owner_references::OwnerReferencesPermissionEnforcement;
use crate::plugins::persistent_volume_claim_resize::PersistentVolumeClaimResize;
use crate::plugins::pod_groups::{JobValidation, PodGroupProtection, PodGroupWorkloadExists};
use crate::plugins::pod_node_selector::PodNodeSelector;
use crate::plugins::pod_resize::{NodeDeclaredFeatureValidator, PodResizeValidator};
use crate::plugins::pod_security::PodSecurity;
use crate::plugins::pod_toleration_restriction::PodTolerationRestriction;
use crate::plugins::pod_topology_labels::PodTopologyLabels;
use crate::plugins::priority::Priority;
use crate::plugins::resource_quota::ResourceQuota;
use crate::plugins::runtime_class::RuntimeClass;
use crate::plugins::service_account::ServiceAccount;
use crate::plugins::storage_object_in_use_protection::StorageObjectInUseProtection;
use crate::plugins::taint_nodes_by_condition::TaintNodesByCondition;
use crate::plugins::{certificate_signers, default_class};
use Entry::{Off, On};

/// Constructs a plugin from its configuration, if it has any.
type PluginFactory = fn(Option<&Value>) -> anyhow::Result<Box<dyn Plugin>>;

/// A registered plugin.
#[derive(Clone, Copy)]
enum Entry {
    /// Enabled by default.
    On(PluginFactory),
    /// Disabled by default.
    Off(PluginFactory),
}

/// The factory of a plugin without configuration.
macro_rules! plain {
    ($plugin:expr) => {
        |settings| Ok(without_settings(Box::new($plugin), settings))
    };
}

/// The factory of a plugin that takes configuration.
macro_rules! configurable {
    ($plugin:ty) => {
        |settings| Ok(Box::new(<$plugin>::new(settings)?))
    };
}

fn without_settings(plugin: Box<dyn Plugin>, settings: Option<&Value>) -> Box<dyn Plugin> {
    if settings.is_some() {
        tracing::warn!(plugin = plugin.name(), "admission plugin takes no configuration; its settings are ignored");
    }
    plugin
}

/// All plugins, in execution order. Upstream: `AllOrderedPlugins`.
const PLUGINS: &[(&str, Entry)] = &[
    ("AlwaysAdmit", Off(plain!(NoOpPlugin("AlwaysAdmit")))),
    ("NamespaceAutoProvision", Off(plain!(NamespaceAutoProvision))),
    ("NamespaceLifecycle", On(plain!(NamespaceLifecycle))),
    ("NamespaceExists", Off(plain!(NamespaceExists))),
    ("LimitPodHardAntiAffinityTopology", Off(plain!(LimitPodHardAntiAffinityTopology))),
    ("LimitRanger", On(plain!(LimitRanger::new()))),
    ("ServiceAccount", On(plain!(ServiceAccount))),
    ("NodeRestriction", Off(plain!(NodeRestriction))),
    ("TaintNodesByCondition", On(plain!(TaintNodesByCondition))),
    ("AlwaysPullImages", Off(plain!(AlwaysPullImages))),
    ("ImagePolicyWebhook", Off(configurable!(ImagePolicyWebhook))),
    ("PodSecurity", On(configurable!(PodSecurity))),
    ("PodNodeSelector", Off(configurable!(PodNodeSelector))),
    ("Priority", On(plain!(Priority))),
    ("DefaultTolerationSeconds", On(plain!(DefaultTolerationSeconds))),
    ("PodTolerationRestriction", Off(configurable!(PodTolerationRestriction))),
    ("EventRateLimit", Off(configurable!(EventRateLimit))),
    ("ExtendedResourceToleration", Off(plain!(ExtendedResourceToleration))),
    ("DefaultStorageClass", On(plain!(default_class::STORAGE))),
    ("StorageObjectInUseProtection", On(plain!(StorageObjectInUseProtection))),
    ("PodGroupProtection", On(plain!(PodGroupProtection))),
    // kube-apiserver has removed these two in 1.37. Their names stay valid, so that command lines keep working.
    ("PodGroupWorkloadExists", On(plain!(PodGroupWorkloadExists))),
    ("JobValidation", On(plain!(JobValidation))),
    ("OwnerReferencesPermissionEnforcement", Off(plain!(OwnerReferencesPermissionEnforcement))),
    ("PersistentVolumeClaimResize", On(plain!(PersistentVolumeClaimResize))),
    ("RuntimeClass", On(plain!(RuntimeClass))),
    ("CertificateApproval", On(plain!(certificate_signers::APPROVAL))),
    ("CertificateSigning", On(plain!(certificate_signers::SIGNING))),
    ("ClusterTrustBundleAttest", On(plain!(ClusterTrustBundleAttest))),
    ("CertificateSubjectRestriction", On(plain!(CertificateSubjectRestriction))),
    ("DefaultIngressClass", On(plain!(default_class::INGRESS))),
    ("DenyServiceExternalIPs", Off(plain!(DenyServiceExternalIps))),
    ("PodTopologyLabels", On(plain!(PodTopologyLabels))),
    ("NodeDeclaredFeatureValidator", On(plain!(NodeDeclaredFeatureValidator))),
    ("PodResizeValidator", On(plain!(PodResizeValidator))),
    ("MutatingAdmissionPolicy", On(configurable!(MutatingPolicies))),
    ("MutatingAdmissionWebhook", On(configurable!(MutatingWebhooks))),
    ("ValidatingAdmissionPolicy", On(configurable!(ValidatingPolicies))),
    ("AuthorizationConditionsEnforcer", On(plain!(NoOpPlugin("AuthorizationConditionsEnforcer")))),
    ("ValidatingAdmissionWebhook", On(configurable!(ValidatingWebhooks))),
    ("ResourceQuota", On(configurable!(ResourceQuota))),
    ("AlwaysDeny", Off(plain!(AlwaysDeny))),
];

/// Returns the plugins selected by `--enable-admission-plugins` and `--disable-admission-plugins`, in order.
pub fn enabled_plugins(
    enable: &[String],
    disable: &[String],
    settings: &PluginSettings,
) -> Result<Vec<Box<dyn Plugin>>, ConfigError> {
    validate_names("enable-admission-plugins", enable)?;
    validate_names("disable-admission-plugins", disable)?;
    if let Some(name) = enable.iter().find(|name| !name.is_empty() && disable.contains(name)) {
        let reason = format!("plugin {name:?} is also in --disable-admission-plugins");
        return Err(ConfigError::Invalid { flag: "enable-admission-plugins", reason });
    }

    let named = |list: &[String], name: &str| list.iter().any(|n| n == name);
    let mut plugins = Vec::new();
    for (name, entry) in PLUGINS {
        let factory = match entry {
            On(factory) if !named(disable, name) => factory,
            Off(factory) if named(enable, name) => factory,

            _ => continue,
        };
        plugins.push(factory(settings.get(name)).context(*name).map_err(ConfigError::load(FLAG))?);
    }
    Ok(plugins)
}

/// Returns exactly the plugins listed in `--admission-control`.
pub fn listed_plugins(names: &[String], settings: &PluginSettings) -> Result<Vec<Box<dyn Plugin>>, ConfigError> {
    validate_names("admission-control", names)?;
    let others: Vec<_> = PLUGINS
        .iter()
        .map(|(name, _)| (*name).to_owned())
        .filter(|name| !names.contains(name))
        .collect();
    enabled_plugins(names, &others, settings)
}

fn validate_names(flag: &'static str, names: &[String]) -> Result<(), ConfigError> {
    let known = |name: &String| name.is_empty() || PLUGINS.iter().any(|(known, _)| known == name);
    match names.iter().find(|name| !known(name)) {
        Some(name) => Err(ConfigError::Invalid { flag, reason: format!("plugin {name:?} is unknown") }),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(enable: &[&str], disable: &[&str]) -> Result<Vec<&'static str>, String> {
        let owned = |names: &[&str]| names.iter().map(|n| (*n).to_owned()).collect::<Vec<_>>();
        let plugins =
            enabled_plugins(&owned(enable), &owned(disable), &PluginSettings::default()).map_err(|e| e.to_string())?;
        Ok(plugins.iter().map(|p| p.name()).collect())
    }

    #[test]
    fn plugin_names_match_the_registry() {
        let every = |pick: fn(&Entry) -> bool| -> Vec<&str> {
            PLUGINS.iter().filter(|(_, entry)| pick(entry)).map(|(name, _)| *name).collect()
        };
        assert_eq!(PLUGINS.len(), 42);
        assert_eq!(names(&[], &[]).unwrap(), every(|e| matches!(e, On(_))));

        // These two cannot be constructed without configuration.
        let constructible = |mut names: Vec<&'static str>| {
            names.retain(|name| !["ImagePolicyWebhook", "EventRateLimit"].contains(name));
            names
        };
        let off = constructible(every(|e| matches!(e, Off(_))));
        assert_eq!(names(&off, &[]).unwrap(), constructible(every(|e| matches!(e, On(_) | Off(_)))));
        assert!(
            names(&["ImagePolicyWebhook"], &[])
                .unwrap_err()
                .ends_with("no config specified")
        );
    }

    #[test]
    fn flags_turn_plugins_on_and_off() {
        let defaults = names(&[], &[]).unwrap();
        let more = names(&["Priority", "NodeRestriction"], &[]).unwrap();
        assert_eq!(more.len(), defaults.len() + 1);

        let position_of = |name| more.iter().position(|n| *n == name).unwrap();
        assert!(
            position_of("ServiceAccount") < position_of("NodeRestriction")
                && position_of("NodeRestriction") < position_of("Priority")
        );

        let fewer = names(&[], &["Priority", "ServiceAccount", ""]).unwrap();
        let without = |name: &&str| !["Priority", "ServiceAccount"].contains(name);
        assert_eq!(fewer, defaults.into_iter().filter(without).collect::<Vec<_>>());
    }

    #[test]
    fn unknown_and_conflicting_names_are_rejected() {
        let cases: [(&[&str], &[&str], &str); 3] = [
            (&["Nonsense"], &[], "--enable-admission-plugins: plugin \"Nonsense\" is unknown"),
            (&[], &["priority"], "--disable-admission-plugins: plugin \"priority\" is unknown"),
            (&["Priority"], &["Priority"], "--enable-admission-plugins: plugin \"Priority\" is also in"),
        ];
        for (enable, disable, expected) in cases {
            let error = names(enable, disable).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
