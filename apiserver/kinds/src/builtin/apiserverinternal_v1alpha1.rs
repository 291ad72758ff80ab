//! The resource descriptor, validation and table printer for StorageVersion, in which each API server reports the
//! versions of a resource that it writes and reads.

use std::collections::{HashMap, HashSet};

use kuorum_schema::api::Items;
use kuorum_schema::value::name::{
    API_SERVER_ID, COMMON_ENCODING_VERSION, CONDITIONS, DECODABLE_VERSIONS, ENCODING_VERSION, MESSAGE, REASON,
    SERVED_VERSIONS, STATUS, STORAGE_VERSIONS, TYPE,
};
use kuorum_schema::{Value, names};

use crate::descriptor::{ResourceDescriptor, Subresource};
use crate::field::{Errors, FieldError};
use crate::hooks::Hooks;
use crate::metadata::reset_status_metadata;
use crate::path::Path;
use crate::table::{self, AGE, NAME, TablePrinter};
use crate::validators::{invalid_each, invalid_joined, required};

pub const KINDS: &[ResourceDescriptor] = &[ResourceDescriptor {
    group: "internal.apiserver.k8s.io",
    version: "v1alpha1",
    kind: "StorageVersion",
    plural: "storageversions",
    singular: "storageversion",
    subresources: &[Subresource::STATUS],
    unconditional_update: false,
    hooks: Hooks {
        prepare_update: Some(|new, old, context| reset_status_metadata(new, old, context.subresource)),
        validate_update: Some(|new, _, context| match context.subresource {
            "status" => validate_status(&new[STATUS]),
            _ => Errors::new(),
        }),
        update_passes: &[],
        status_passes: &[],
        validate_name,
        table: Some(TABLE),
        ..Hooks::NONE
    },
    ..ResourceDescriptor::CLUSTER
}];

const STATUS_TYPE: &str = "io.k8s.api.apiserverinternal.v1alpha1.StorageVersionStatus";

const TABLE: TablePrinter = TablePrinter::new(
    &[
        NAME,
        table::field("CommonEncodingVersion", "string", STATUS_TYPE, "commonEncodingVersion"),
        table::field("StorageVersions", "string", STATUS_TYPE, "storageVersions"),
        AGE,
    ],
    |object, now| {
        let entry = |server: &Value| format!("{}={}", text(&server[API_SERVER_ID]), text(&server[ENCODING_VERSION]));
        let entries: Vec<String> = servers(&object[STATUS]).iter().map(entry).collect();
        vec![
            table::name(object),
            table::or_unset(text(&object[STATUS][COMMON_ENCODING_VERSION])),
            table::or_unset(&table::abbreviated(entries.iter().map(String::as_str), 3)),
            table::age(object, now),
        ]
    },
);

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn servers(status: &Value) -> Items<'_, &Value> {
    Items::of(&status[STORAGE_VERSIONS])
}

/// Returns the version that all servers write, if they agree.
pub fn common_version(status: &Value) -> Option<&str> {
    let mut versions = servers(status).iter().map(|server| text(&server[ENCODING_VERSION]));
    versions.next().filter(|first| versions.all(|version| version == *first))
}

fn prefixed(prefix: &str, messages: Vec<String>) -> impl Iterator<Item = String> {
    messages.into_iter().map(move |message| format!("{prefix}{message}"))
}

fn validate_name(name: &str, _is_prefix: bool) -> Vec<String> {
    let Some((group, resource)) = name.rsplit_once('.') else {
        return vec!["name must be in the form of <group>.<resource>".to_owned()];
    };
    let of_group = prefixed("the group segment ", names::validate_dns1123_subdomain(group));
    of_group
        .chain(prefixed("the resource segment ", names::validate_dns1035_label(resource)))
        .collect()
}

/// Upstream: `validateStorageVersionStatus`.
fn validate_status(status: &Value) -> Errors {
    let mut errors = Errors::new();
    let mut seen = HashSet::new();
    let list = Path::STATUS.child(STORAGE_VERSIONS);
    for (index, server) in servers(status).iter().enumerate() {
        let id = text(&server[API_SERVER_ID]);
        let path = list.index(index);
        if !seen.insert(id) {
            errors.push(FieldError::duplicate(path.child(API_SERVER_ID), &id.into()));
        }
        invalid_each(path.child(API_SERVER_ID), id, names::validate_dns1123_subdomain(id), &mut errors);
        validate_versions(server, &path, &mut errors);
    }

    let detail = match (common_version(status), status[COMMON_ENCODING_VERSION].as_str()) {
        (None, Some(_)) => "should be nil if servers do not agree on the same encoding version, or if there is no \
                            server reporting the supported versions yet"
            .to_owned(),
        (Some(actual), None) => format!("the common encoding version is {actual}"),
        (Some(actual), Some(stated)) if actual != stated => format!("the actual common encoding version is {actual}"),
        _ => String::new(),
    };
    if !detail.is_empty() {
        let path = Path::STATUS.child(COMMON_ENCODING_VERSION);
        errors.push(FieldError::invalid(path, &status[COMMON_ENCODING_VERSION], &detail));
    }

    validate_conditions(Items::of(&status[CONDITIONS]), &mut errors);
    errors
}

fn validate_versions(server: &Value, path: &Path, errors: &mut Errors) {
    let encoding = text(&server[ENCODING_VERSION]);
    let decodable = Items::<&str>::of(&server[DECODABLE_VERSIONS]);
    let decodable_path = path.child(DECODABLE_VERSIONS);
    let served_path = path.child(SERVED_VERSIONS);
    validate_api_version(encoding, path.child(ENCODING_VERSION), errors);
    for (index, version) in decodable.iter().enumerate() {
        validate_api_version(version, decodable_path.index(index), errors);
    }

    let known: HashSet<&str> = decodable.iter().collect();
    if !known.contains(encoding) {
        let detail = format!("decodableVersions must include encodingVersion {encoding}");
        errors.push(FieldError::invalid(decodable_path, &server[DECODABLE_VERSIONS], &detail));
    }

    let listed = decodable.iter().collect::<Vec<_>>().join(" ");
    for (index, version) in Items::<&str>::of(&server[SERVED_VERSIONS]).iter().enumerate() {
        validate_api_version(version, served_path.index(index), errors);
        if !known.contains(version) && !errors.is_full() {
            let detail =
                format!("individual served version : {version} must be included in decodableVersions : [{listed}]");
            errors.push(FieldError::invalid(served_path.index(index), &version.into(), &detail));
        }
    }
}

/// Upstream: `isValidAPIVersion`.
fn validate_api_version(api_version: &str, path: Path, errors: &mut Errors) {
    let part = |prefix, text: &str, validate: fn(&str) -> Vec<String>| {
        prefixed(
            prefix,
            if text.is_empty() {
                vec!["must be non-empty".to_owned()]
            } else {
                validate(text)
            },
        )
    };

    let of_version = |version| part("version part: ", version, names::validate_dns1035_label);
    let messages = match api_version.split_once('/') {
        None => of_version(api_version).collect(),
        Some((_, version)) if version.contains('/') => {
            let rule = names::validate_dns1035_label("/").concat().replacen(" must", ", which must", 1);
            vec![format!(
                "an apiVersion is {rule} with an optional DNS subdomain prefix and '/' (e.g. 'example.com/MyVersion')"
            )]
        }
        Some((group, version)) => part("group part: ", group, names::validate_dns1123_subdomain)
            .chain(of_version(version))
            .collect(),
    };
    invalid_joined(path, api_version, messages, errors);
}

/// Upstream's paths lack the name of the list.
fn validate_conditions(conditions: Items<&Value>, errors: &mut Errors) {
    let mut positions = HashMap::new();
    for (index, condition) in conditions.iter().enumerate() {
        let kind = text(&condition[TYPE]);
        let path = Path::STATUS.index(index);
        if let Some(earlier) = positions.insert(kind, index) {
            let detail = format!("the type of the condition is not unique, it also appears in conditions[{earlier}]");
            errors.push(FieldError::invalid(path.child(TYPE), &kind.into(), &detail));
        }
        for field in [TYPE, STATUS] {
            let value = text(&condition[field]);
            invalid_each(path.child(field), value, names::validate_qualified_name(value), errors);
        }

        required(condition, REASON, &path, errors);
        required(condition, MESSAGE, &path, errors);
    }
}
