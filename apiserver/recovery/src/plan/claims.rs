//! Foresees whether each recovered claim gets its volume back.

use std::collections::HashSet;

use kuorum_schema::api::core_v1::PersistentVolumeClaim;

use super::{Action, Step};
use crate::advice::Advice;
use crate::api::{Api, concurrently};
use crate::error::Result;
use crate::metadata::uid;
use crate::object_id::ObjectId;
use crate::rules::volumes::{self, Binding, CLAIMS, VOLUMES};

/// Notes what becomes of the binding of each claim.
pub(super) fn check(steps: &mut [Step], advice: &Advice, api: &dyn Api) -> Result<()> {
    let volumes = steps
        .iter()
        .filter(|step| step.id.resource == VOLUMES && step.action == Action::Create);
    let returning: HashSet<String> = volumes.map(|step| step.id.name.clone()).collect();
    let bindings = concurrently(steps, |step| {
        let claim = PersistentVolumeClaim::of(&step.object);
        let is_recovered = step.action == Action::Create || step.is_recovered;
        if step.id.resource != CLAIMS || !is_recovered || returning.contains(claim.spec().volume_name()) {
            return Ok(Binding::Fine);
        }
        volumes::binding(&step.id, claim, step.live.as_ref().map(uid), api)
    });

    for (step, binding) in steps.iter_mut().zip(bindings) {
        let volume = ObjectId::new(VOLUMES, "", PersistentVolumeClaim::of(&step.object).spec().volume_name());
        match binding? {
            Binding::Fine => {}
            Binding::Released { note, .. } => {
                step.notes.push(note);
                if matches!(step.action, Action::Keep { .. }) {
                    step.action = Action::Patch;
                }
            }
            Binding::Lost(note) => {
                let command = advice.recover([&volume], None);
                step.notes
                    .extend([note, format!("if the disk still exists, `{command}` brings the volume back")]);
            }
            Binding::Superseded(note) => step.notes.extend([note, volumes::manual_binding(&volume, advice)]),
            Binding::Broken(note) => step.notes.push(note),
        }
    }
    Ok(())
}
