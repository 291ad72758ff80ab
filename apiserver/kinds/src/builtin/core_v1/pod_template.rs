//! Defaulting, validation and table printer for the PodTemplate resource.

use kuorum_schema::api::core_v1::PodTemplate;

use crate::equality::equal;
use crate::field::Errors;
use crate::hooks::Hooks;
use crate::path::Path;
use crate::pod_template::defaults;
use crate::pod_template::validate::{Options, validate_template};
use crate::table::{self, CONTAINERS, Column, IMAGES, NAME, TablePrinter};

pub const HOOKS: Hooks<PodTemplate> = Hooks {
    default: Some(default),
    desired_state_changed: Some(|new, old| !equal(new.template(), old.template())),
    validate_create: Some(|object, context| validate(object, &context.pod_options(None))),
    validate_update: Some(|new, old, context| validate(new, &context.pod_options(Some(old.template())))),
    table: Some(TABLE),
    pod_template: Some(&[PodTemplate::TEMPLATE]),
    ..Hooks::NONE
};

const TABLE: TablePrinter<PodTemplate> = TablePrinter::new(
    &[
        NAME,
        Column { priority: 0, ..CONTAINERS },
        Column { priority: 0, ..IMAGES },
        table::column("Pod Labels", "string", "The labels for the pod template."),
    ],
    |object, _| {
        let template = object.template();
        let [names, images] = table::containers(template);
        vec![table::name(object), names, images, table::labels(template.metadata().labels()).into()]
    },
);

fn default(object: &mut PodTemplate) {
    defaults::default_template(object.template_mut().or_insert());
}

/// Upstream: `ValidatePodTemplate`.
fn validate(object: &PodTemplate, options: &Options) -> Errors {
    let mut errors = Errors::new();
    validate_template(object.template(), options, &Path::root(PodTemplate::TEMPLATE), &mut errors);
    errors
}
