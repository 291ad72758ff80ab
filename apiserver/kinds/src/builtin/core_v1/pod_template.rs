//! Defaulting, validation and table printer for the PodTemplate resource.

use kuorum_schema::Value;
use kuorum_schema::api::core_v1::PodTemplate;

use crate::equality::equal;
use crate::field::Errors;
use crate::hooks::{Column, Hooks, TablePrinter};
use crate::path::Path;
use crate::pod_template::defaults;
use crate::pod_template::validate::{Options, validate_template};
use crate::table::{self, CONTAINERS, IMAGES, NAME};

pub const HOOKS: Hooks = Hooks {
    default: Some(default),
    desired_state_changed: Some(|new, old| !equal(PodTemplate::of(new).template(), PodTemplate::of(old).template())),
    validate_create: Some(|object, context| validate(object, &Options::for_create(context.features))),
    validate_update: Some(|new, old, context| {
        validate(new, &Options::for_update(context.features, PodTemplate::of(old).template()))
    }),
    table: Some(TABLE),
    pod_template: Some(&[PodTemplate::TEMPLATE]),
    ..Hooks::NONE
};

const TABLE: TablePrinter = TablePrinter::new(
    &[
        NAME,
        Column { priority: 0, ..CONTAINERS },
        Column { priority: 0, ..IMAGES },
        table::column("Pod Labels", "string", "The labels for the pod template."),
    ],
    |object, _| {
        let template = PodTemplate::of(object).template();
        let [names, images] = table::containers(template);
        vec![table::name(object), names, images, table::labels(template.metadata().labels()).into()]
    },
);

fn default(object: &mut Value) {
    defaults::default_template(PodTemplate::of_mut(object).template_mut().or_insert());
}

/// Upstream: `ValidatePodTemplate`.
fn validate(object: &Value, options: &Options) -> Errors {
    let mut errors = Errors::new();
    validate_template(PodTemplate::of(object).template(), options, &Path::new("template"), &mut errors);
    errors
}
