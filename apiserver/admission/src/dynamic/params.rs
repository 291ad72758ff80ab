//! Resolves the parameter objects of a policy binding.

mod extension;

use std::sync::Arc;

use kuorum_apiserver_http::request::info::group_version;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::backends::webhook::{format_gvk, secrecy_of};
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_apiserver_state::objects::ObjectStorage;
use kuorum_apiserver_state::{conversion, custom};
use kuorum_cache::{Namespaces, Object, Resource, StoreError};
use kuorum_diagnostics::foreign_text::Secrecy;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::api::admissionregistration_v1::{self, ParamKind};
use kuorum_schema::changes::Change;
use kuorum_schema::fields::take_managed_fields;
use kuorum_schema::request::{GuardError, Undecided};
use kuorum_schema::selector::Selector;
use kuorum_schema::{Schema, Value};

use self::extension::ExtensionKind;
use super::matching::parse_selector;
use crate::Review;

/// A binding's `paramRef`.
pub struct ParamRef {
    namespace: String,
    name: String,
    selector: Result<Selector, String>,
    required: bool,
}

/// Where the objects of a policy's `paramKind` are.
pub enum ParamSource {
    Store(Arc<Kind>),
    Extension(ExtensionKind),
}

impl ParamSource {
    pub async fn resolve(request: &ResourceRequest<'_>, reference: &ParamKind) -> Result<Self, GuardError> {
        let (group, version) = group_version(reference.api_version()).unwrap_or_default();
        if let Some(kind) = custom::find_kind(request.base, group, version, reference.kind()).await? {
            return Ok(ParamSource::Store(kind));
        }

        match ExtensionKind::find(request.app, group, version, reference.kind())? {
            Some(kind) => Ok(ParamSource::Extension(kind)),
            None => Err(format!("failed to find resource referenced by paramKind: '{}'", format_gvk(reference)).into()),
        }
    }

    pub fn secrecy(&self, app: &App) -> Secrecy {
        match self {
            ParamSource::Store(kind) => secrecy_of(app, kind),
            ParamSource::Extension(_) => Secrecy::Ordinary,
        }
    }

    /// Returns the Go type of the objects, or `None` if they are unstructured.
    pub fn go_type(&self) -> Option<Arc<Schema>> {
        match self {
            ParamSource::Store(kind) if !kind.is_unstructured() => Some(Arc::clone(&kind.schema)),
            _ => None,
        }
    }
}

impl ParamRef {
    pub fn parse(reference: &admissionregistration_v1::ParamRef) -> Self {
        ParamRef {
            namespace: reference.namespace().to_owned(),
            name: reference.name().to_owned(),
            selector: parse_selector(reference.selector()),
            required: reference.parameter_not_found_action() == Some("Deny"),
        }
    }

    /// Returns the parameter objects. The policy is evaluated once for each of them.
    pub async fn collect(&self, review: &Review<'_>, source: &ParamSource) -> Result<Vec<Value>, GuardError> {
        let params = match source {
            ParamSource::Store(kind) => self.collect_stored(review, kind).await?,
            ParamSource::Extension(kind) => {
                let namespace = self.namespace(review, kind.is_namespaced)?;
                self.check_selector()?;
                let mut candidates = kind.read(review.request, namespace, &self.name).await?;
                candidates.retain(|param| self.selects(param));
                candidates
            }
        };

        if params.is_empty() && self.required {
            return Err("no params found for policy binding with `Deny` parameterNotFoundAction"
                .to_owned()
                .into());
        }
        Ok(params)
    }

    async fn collect_stored(&self, review: &Review<'_>, kind: &Arc<Kind>) -> Result<Vec<Value>, GuardError> {
        let request = ResourceRequest { kind, ..*review.request };
        let resource = request.app.resource(kind).map_err(ApiError::into_undecided)?;
        // To read the parameters from the store would cost each write a scan.
        let loaded = tokio::time::timeout_at(request.deadline, resource.load_attempted()).await;
        loaded.map_err(|_| Undecided::Deadline)?;
        let objects = ObjectStorage::new(&request).map_err(ApiError::into_undecided)?;
        let params = self.read(review, &objects, &resource).await?;

        let is_named = || !self.name.is_empty() && request.app.features().has(Change::FRESH_POLICY_PARAMS);
        if params.is_empty() && (self.required || is_named()) {
            objects.fence().await.map_err(ApiError::into_undecided)?;
            return self.read(review, &objects, &resource).await;
        }
        Ok(params)
    }

    /// Returns the selected objects in the version of the policy's `paramKind`.
    async fn read(
        &self,
        review: &Review<'_>,
        objects: &ObjectStorage<'_>,
        resource: &Resource,
    ) -> Result<Vec<Value>, GuardError> {
        let kind = objects.request.kind;
        let candidates = self.find_candidates(review, kind, resource).await?;
        conversion::ensure_converted(objects.request, &candidates).await?;

        let mut params = Vec::with_capacity(candidates.len());
        for object in &candidates {
            let mut param = objects.as_serialized(object).map_err(ApiError::into_undecided)?;
            if !self.selects(&param) {
                continue;
            }

            // kube-apiserver's informers for built-in kinds drop these.
            if !kind.is_unstructured() {
                take_managed_fields(&mut param);
            }
            params.push(param);
        }
        Ok(params)
    }

    /// Returns the namespace of the parameters, which is empty for a cluster-scoped kind.
    fn namespace<'a>(&'a self, review: &'a Review<'_>, is_namespaced: bool) -> Result<&'a str, String> {
        match (is_namespaced, self.namespace.as_str()) {
            (true, "") if review.namespace.is_empty() => {
                Err("cannot use namespaced paramRef in policy binding that matches cluster-scoped resources".to_owned())
            }
            (true, "") => Ok(review.namespace),
            (true, named) | (false, named @ "") => Ok(named),
            (false, _) => Err("paramRef.namespace must not be provided for a cluster-scoped `paramKind`".to_owned()),
        }
    }

    fn check_selector(&self) -> Result<(), String> {
        match &self.selector {
            Err(error) if self.name.is_empty() => Err(error.clone()),
            _ => Ok(()),
        }
    }

    fn selects(&self, param: &Value) -> bool {
        if !self.name.is_empty() {
            return true;
        }
        self.selector
            .as_ref()
            .is_ok_and(|selector| selector.matches(object_meta(param).labels().raw()))
    }

    /// Returns the stored objects that may be selected once they are converted.
    async fn find_candidates(
        &self,
        review: &Review<'_>,
        kind: &Kind,
        resource: &Resource,
    ) -> Result<Vec<Arc<Object>>, GuardError> {
        let namespace = self.namespace(review, resource.spec().namespaced)?;

        // A parameter that this front-end cannot decrypt is no failure of the policy.
        let unreadable = StoreError::into_undecided;
        if !self.name.is_empty() {
            let object = resource
                .read(namespace, &self.name, review.request.deadline)
                .await
                .map_err(unreadable)?;
            return Ok(object.into_iter().collect());
        }

        let namespaces = if resource.spec().namespaced {
            Namespaces::Only(namespace)
        } else {
            Namespaces::All
        };
        resource.check_all_readable(namespaces).map_err(unreadable)?;
        let selector = self.selector.as_ref().map_err(String::clone)?;
        // A conversion webhook may change the labels, so the stored ones rule no object out.
        let has_webhook = kind.conversion_webhook().is_some();
        let is_candidate = |object: &Object| has_webhook || selector.matches(&object.labels());
        Ok(resource
            .read_all(namespaces, is_candidate, review.request.deadline)
            .await
            .map_err(unreadable)?)
    }
}
