//! The AlwaysAdmit and AlwaysDeny plugins, and placeholders for plugins that are enabled but have no effect.

use kuorum_schema::Value;

use crate::{AdmissionFuture, Plugin, Review, reject};

/// Admits every request. Used for AlwaysAdmit and for plugins whose feature gates are also off in kube-apiserver.
pub struct NoOpPlugin(pub &'static str);

impl Plugin for NoOpPlugin {
    fn name(&self) -> &'static str {
        self.0
    }
}

pub struct AlwaysDeny;

impl Plugin for AlwaysDeny {
    fn name(&self) -> &'static str {
        "AlwaysDeny"
    }

    fn admit<'a>(
        &'a self,
        review: &'a mut Review<'_>,
        object: Option<&'a mut Value>,
        _old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        let object = object.as_deref().unwrap_or(&Value::Null);
        Some(reject(review.forbidden_for(object, "admission control is denying all modifications")))
    }
}
