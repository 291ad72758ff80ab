//! Validation of a pod's eviction responders. Some names and priorities are reserved for Kubernetes' own.

use kuorum_schema::api::core_v1::{EvictionResponder, PodSpec};

use super::Options;
use crate::declarative;
use crate::field::{Errors, FieldError};
use crate::path::Path;
use crate::validators::reserved_domain_problem;

const RESPONDERS_MAX: usize = 10;
const RESERVED_PRIORITIES: std::ops::Range<i64> = 0..1000;

/// These rules are declarative upstream, so their errors follow all others.
pub fn validate_eviction_responders(spec: &PodSpec, options: &Options, path: &Path, errors: &mut Errors) {
    let responders = spec.eviction_responders();
    if responders.is_empty() {
        return;
    }
    let old = options.old.spec().present();
    declarative::validate_field(spec, old, PodSpec::EVICTION_RESPONDERS, path, options.features, errors);

    // The items of a list that is too long are not validated.
    if responders.len() <= RESPONDERS_MAX {
        let list = path.child(PodSpec::EVICTION_RESPONDERS);
        responders
            .iter()
            .enumerate()
            .for_each(|(i, responder)| forbid_reserved(responder, &list.index(i), errors));
    }
}

fn forbid_reserved(responder: &EvictionResponder, path: &Path, errors: &mut Errors) {
    if let Some(detail) = reserved_domain_problem(responder.name()) {
        errors.push(FieldError::invalid(path.child(EvictionResponder::NAME), &responder.name().into(), detail));
    }
    if let Some(priority) = responder.priority().filter(|priority| RESERVED_PRIORITIES.contains(priority)) {
        let detail = "priorities 0-999 are reserved for responders with *.k8s.io suffix";
        errors.push(FieldError::invalid(path.child(EvictionResponder::PRIORITY), &priority.into(), detail));
    }
}

#[cfg(test)]
mod tests {
    use kuorum_schema::features::{Features, Release};
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn reserved_names_and_priorities_are_rejected() {
        let options = Options::for_create(Features::defaults(Release::LATEST));
        for (name, priority, count) in [
            ("example.com/a", 1000, 0),
            ("notk8s.io/a", 1000, 0),
            ("k8s.io/a", 1000, 1),
            ("x.kubernetes.io/a", 999, 2),
            ("example.com/a", 100_001, 1),
        ] {
            let spec = json!({"evictionResponders": [{"name": name, "priority": priority}]});
            let mut errors = Errors::new();
            validate_eviction_responders(PodSpec::of(&spec), &options, &Path::SPEC, &mut errors);
            assert_eq!(errors.len(), count, "{spec}");
        }
    }
}
