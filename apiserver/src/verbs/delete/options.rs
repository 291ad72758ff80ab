//! Parses DeleteOptions from the body of a DELETE, or from its query if it has no body.

use bytes::Bytes;
use kuorum_apiserver_http::audit;
use kuorum_apiserver_http::request::negotiate::Format;
use kuorum_apiserver_http::request::options::validate_dry_run;
use kuorum_apiserver_http::request::query::Query;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_apiserver_state::objects::{decode, omit_empty};
use kuorum_kinds::field::{Errors, FieldError};
use kuorum_schema::api::meta_v1::{DeleteOptions as ApiDeleteOptions, Preconditions};
use kuorum_schema::changes::Change;
use kuorum_schema::features::Gate;
use kuorum_schema::value::Name;
use kuorum_schema::{Value, cbor, codec, object, protobuf, yaml};

/// The options of a delete.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeleteOptions {
    pub dry_run: bool,
    /// A negative value counts as 1.
    pub grace_period_seconds: Option<i64>,
    /// The uid that the object must have.
    pub uid: Option<String>,
    /// The resourceVersion that the object must have.
    pub resource_version: Option<String>,
    pub orphan_dependents: Option<bool>,
    pub propagation_policy: Option<PropagationPolicy>,
    /// Deletes the object even if it is unreadable. Requires the feature gate `AllowUnsafeMalformedObjectDeletion`.
    pub ignore_read_errors: bool,
}

/// The propagation policy for dependents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PropagationPolicy {
    Orphan,
    Background,
    Foreground,
}

/// Ignored unless the feature gate is on.
pub const IGNORE_READ_ERRORS: Name = ApiDeleteOptions::IGNORE_STORE_READ_ERROR_WITH_CLUSTER_BREAKING_POTENTIAL;

const SCHEME: &str = "pkg/apis/meta/internalversion/scheme/register.go:27";

impl DeleteOptions {
    /// Returns the options as webhooks and policies receive them.
    pub fn to_value(&self) -> Value {
        let preconditions = object!(Preconditions {
            UID: self.uid.as_deref().unwrap_or_default(),
            RESOURCE_VERSION: self.resource_version.as_deref().unwrap_or_default()
        });
        let mut options = omit_empty(object!(ApiDeleteOptions {
            API_VERSION: "meta.k8s.io/v1",
            KIND: "DeleteOptions",
            PRECONDITIONS: omit_empty(preconditions)
        }));

        let fields = ApiDeleteOptions::of_mut(&mut options);
        fields.dry_run_mut().set(self.dry_run.then(|| vec!["All"]));
        fields.grace_period_seconds_mut().set(self.grace_period_seconds);
        fields.orphan_dependents_mut().set(self.orphan_dependents);
        fields
            .propagation_policy_mut()
            .set(self.propagation_policy.map(|policy| format!("{policy:?}")));
        options
    }

    /// Parses the options of a request. If there is a body, the query is ignored.
    pub fn from_request(request: &ResourceRequest<'_>, body: &Bytes) -> Result<Self, ApiError> {
        let unsafe_deletion = request.app.features().enabled(Gate::AllowUnsafeMalformedObjectDeletion);
        if body.is_empty() {
            let options = Self::from_query(request.query)?;
            let ignores = unsafe_deletion && request.query.optional_flag(IGNORE_READ_ERRORS.as_str()) == Some(true);
            return options.ignoring_read_errors(request, ignores);
        }

        let schema = kuorum_schema::catalog()
            .kind("", "v1", "DeleteOptions")
            .ok_or_else(|| ApiError::internal("DeleteOptions is not in the catalog"))?;

        let bad_request = |e: codec::DecodeError| ApiError::bad_request(e.to_string());
        let json = match decode::body_format(request)? {
            Format::Json => body.clone(),
            Format::Protobuf => {
                let envelope = protobuf::decode_envelope(body).map_err(bad_request)?;
                let mut value = protobuf::decode(envelope.raw, &schema).map_err(bad_request)?;
                ApiDeleteOptions::of_mut(&mut value).kind_mut().set(envelope.type_meta.kind);
                ApiDeleteOptions::of_mut(&mut value)
                    .api_version_mut()
                    .set(envelope.type_meta.api_version);
                Bytes::from(serde_json::to_vec(&value).map_err(ApiError::internal)?)
            }
            Format::Yaml => {
                let value = yaml::to_json(body).map_err(|e| ApiError::bad_request(e.to_string()))?;
                Bytes::from(value.value.to_string())
            }
            Format::Cbor => Bytes::from(cbor::decode(body).map_err(bad_request)?.to_string()),
        };
        audit::record_request_body(&json);

        let meta = codec::type_meta(&json)
            .map_err(|e| ApiError::bad_request(format!("couldn't get version/kind; json parse error: {e}")))?;
        if !meta.kind.is_empty() && meta.kind != "DeleteOptions" {
            let version = if meta.api_version.is_empty() {
                "meta.k8s.io/v1"
            } else {
                &meta.api_version
            };
            return Err(ApiError::bad_request(format!(
                "no kind {:?} is registered for version {version:?} in scheme {SCHEME:?}",
                meta.kind
            )));
        }

        let value = codec::decode_json(&json, &schema).map_err(bad_request)?.value;
        Self::from_value(&value)?.ignoring_read_errors(request, unsafe_deletion && value[IGNORE_READ_ERRORS] == true)
    }

    /// Sets `ignore_read_errors`, which cannot be combined with other options.
    fn ignoring_read_errors(self, request: &ResourceRequest<'_>, ignores: bool) -> Result<Self, ApiError> {
        let others = [
            ("dryRun", self.dry_run && !request.app.features().has(Change::UNSAFE_DELETION_DRY_RUN)),
            ("propagationPolicy", self.propagation_policy.is_some()),
            ("orphanDependents", self.orphan_dependents.is_some()),
            ("gracePeriodSeconds", self.grace_period_seconds.is_some()),
            ("preconditions", self.uid.is_some() || self.resource_version.is_some()),
        ];

        let errors: Errors = (others.iter().filter(|(_, is_set)| ignores && *is_set))
            .map(|(name, _)| format!("cannot be set together with .{name}"))
            .map(|detail| FieldError::invalid(IGNORE_READ_ERRORS.as_str(), &true.into(), &detail))
            .collect();
        if !errors.is_empty() {
            return Err(ApiError::invalid("meta.k8s.io", "DeleteOptions", "", &errors));
        }
        Ok(DeleteOptions { ignore_read_errors: ignores, ..self })
    }

    /// Parses the options from an object, as embedded in an Eviction.
    pub fn from_value(value: &Value) -> Result<Self, ApiError> {
        let options = ApiDeleteOptions::of(value);
        let dry_run: Vec<&str> = options.dry_run().iter().collect();
        Self::validated(
            options.grace_period_seconds(),
            options.preconditions().uid().map(str::to_owned),
            options.preconditions().resource_version().map(str::to_owned),
            options.orphan_dependents(),
            options.propagation_policy().map(str::to_owned),
            &dry_run,
        )
    }

    fn from_query(query: &Query<'_>) -> Result<Self, ApiError> {
        let dry_run: Vec<&str> = query.all("dryRun").collect();
        // An empty precondition is ignored.
        let precondition = |key| Some(query.text(key)).filter(|text| !text.is_empty()).map(str::to_owned);
        Self::validated(
            query.integer("gracePeriodSeconds")?,
            precondition("uid"),
            precondition("resourceVersion"),
            query.optional_flag("orphanDependents"),
            query.get("propagationPolicy").map(str::to_owned),
            &dry_run,
        )
    }

    fn validated(
        grace_period_seconds: Option<i64>,
        uid: Option<String>,
        resource_version: Option<String>,
        orphan_dependents: Option<bool>,
        policy: Option<String>,
        dry_run: &[&str],
    ) -> Result<Self, ApiError> {
        let mut errors = Errors::new();
        if let (Some(policy), Some(_)) = (&policy, orphan_dependents) {
            let detail = "orphanDependents and deletionPropagation cannot be both set";
            errors.push(FieldError::invalid("propagationPolicy", &policy.as_str().into(), detail));
        }

        let propagation_policy = match policy.as_deref() {
            None => None,
            Some("Orphan") => Some(PropagationPolicy::Orphan),
            Some("Background") => Some(PropagationPolicy::Background),
            Some("Foreground") => Some(PropagationPolicy::Foreground),
            Some(other) => {
                let supported = ["Foreground", "Background", "Orphan", "nil"];
                errors.push(FieldError::not_supported("propagationPolicy", &other.into(), &supported));
                None
            }
        };

        errors.extend(validate_dry_run(dry_run.iter().copied()));
        if !errors.is_empty() {
            return Err(ApiError::invalid("meta.k8s.io", "DeleteOptions", "", &errors));
        }

        Ok(DeleteOptions {
            dry_run: !dry_run.is_empty(),
            grace_period_seconds,
            uid,
            resource_version,
            orphan_dependents,
            propagation_policy,
            ignore_read_errors: false,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_query_is_validated() {
        let read = |q: &str| DeleteOptions::from_query(&Query::parse(q));
        assert_eq!(read("gracePeriodSeconds=5").unwrap().grace_period_seconds, Some(5));
        assert_eq!(read("uid=&resourceVersion=").unwrap(), DeleteOptions::default());
        assert_eq!(read("uid=a").unwrap().uid.as_deref(), Some("a"));
        assert_eq!(read("propagationPolicy=Orphan").unwrap().propagation_policy, Some(PropagationPolicy::Orphan));
        for (query, expected) in [
            ("propagationPolicy=Sideways", r#""Orphan", "nil""#),
            ("orphanDependents=true&propagationPolicy=Orphan", "cannot be both set"),
            ("dryRun=Maybe", "dryRun: Unsupported value"),
        ] {
            let error = read(query).unwrap_err().to_string();
            assert!(error.contains(expected), "{query}: {error}");
        }
    }
}
