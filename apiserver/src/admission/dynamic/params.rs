//! The parameter objects of a binding.

use std::sync::Arc;

use kuorum_cache::{Object, Resource};
use kuorum_kinds::kind::Kind;
use kuorum_kinds::value as json;
use kuorum_schema::selector::Selector;
use serde_json::Value;

use super::matching::selector;
use crate::admission::Review;
use crate::backends::webhook::type_text;
use crate::call::Call;
use crate::objects::{LabelView, Objects};
use crate::request::info::group_version;
use crate::{conversion, custom};

/// A binding's `paramRef`.
pub struct ParamRef {
    namespace: String,
    name: String,
    selector: Result<Selector, String>,
    required: bool,
}

/// The kind that a policy's `paramKind` names.
pub async fn param_kind(call: &Call<'_>, named: &Value) -> Result<Arc<Kind>, String> {
    let (group, version) = group_version(json::text(named, "apiVersion")).unwrap_or_default();
    let find = || call.app.kinds.load().registry.kind(group, version, json::text(named, "kind")).cloned();
    if let Some(kind) = find() {
        return Ok(kind);
    }
    custom::settle(call.app, call.deadline).await;
    find().ok_or_else(|| format!("failed to find resource referenced by paramKind: '{}'", type_text(named)))
}

impl ParamRef {
    pub fn read(reference: &Value) -> Self {
        ParamRef {
            namespace: json::text(reference, "namespace").to_owned(),
            name: json::text(reference, "name").to_owned(),
            selector: selector(&reference["selector"]),
            required: reference["parameterNotFoundAction"] == "Deny",
        }
    }

    /// The policy is evaluated once for each.
    pub async fn collect(&self, review: &Review<'_>, kind: &Arc<Kind>) -> Result<Vec<Value>, String> {
        let call = Call { kind, ..*review.call };
        let objects = Objects::of(&call).map_err(|why| why.to_string())?;
        let mut found = self.cached(review, &objects.resource)?;
        if found.is_empty() && self.required {
            objects.fence().await.map_err(|why| why.to_string())?;
            found = self.cached(review, &objects.resource)?;
            if found.is_empty() {
                return Err("no params found for policy binding with `Deny` parameterNotFoundAction".to_owned());
            }
        }
        conversion::prepare(&call, &found).await.map_err(|why| why.to_string())?;
        found.iter().map(|object| objects.printed(object).map_err(|why| why.to_string())).collect()
    }

    fn cached(&self, review: &Review<'_>, resource: &Resource) -> Result<Vec<Arc<Object>>, String> {
        let namespace = match (resource.spec().namespaced, self.namespace.as_str()) {
            (true, "") if review.namespace.is_empty() => {
                return Err(
                    "cannot use namespaced paramRef in policy binding that matches cluster-scoped resources".to_owned()
                );
            }
            (true, "") => review.namespace,
            (true, named) | (false, named @ "") => named,
            (false, _) => {
                return Err("paramRef.namespace must not be provided for a cluster-scoped `paramKind`".to_owned());
            }
        };
        if !self.name.is_empty() {
            resource.check_readable(namespace, &self.name).map_err(|error| error.to_string())?;
            return Ok(resource.get(namespace, &self.name).into_iter().collect());
        }
        resource.check_all_readable(namespace).map_err(|error| error.to_string())?;
        let (selector, mut walk) = (self.selector.as_ref()?, resource.snapshot().walk(namespace, ""));
        Ok(std::iter::from_fn(|| walk.next_object().cloned())
            .filter(|object| selector.matches(&LabelView(object.labels())))
            .collect())
    }
}
