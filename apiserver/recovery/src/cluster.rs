//! Checks that the history and the API belong to one cluster. The UID of the Namespace `kube-system` identifies it.

use http::StatusCode;

use crate::api::{Api, Location};
use crate::error::{Error, Result};
use crate::metadata::uid;
use crate::object_id::{NAMESPACES, ObjectId};
use crate::reader::Reader;
use crate::selection::Selection;

/// # Errors
/// [`Error::OtherCluster`] if the objects are of another cluster than `api` serves, or if that cannot be ruled out.
pub fn check_cluster(reader: &Reader, selection: &Selection, api: &dyn Api) -> Result<()> {
    let Some(source) = &selection.cluster_uid else { return Ok(()) };
    let id = ObjectId::of_namespace("kube-system");
    let live = Location::new(&id, "v1").get(api)?;
    if live.code.is_success() && uid(&live.body) == source {
        return Ok(());
    }

    if live.code.is_success() || live.code == StatusCode::NOT_FOUND {
        let copies = reader.in_all_clusters(&id)?;
        let matching = copies.iter().find(|(_, namespace)| uid(namespace) == uid(&live.body));
        let advice = matching
            .map(|(prefix, _)| format!(", which has --etcd-prefix {prefix}"))
            .unwrap_or_default();
        let prefix = &reader.prefix;
        return Err(Error::OtherCluster(format!(
            "the history under {prefix} is of another cluster than the one in the kubeconfig{advice}"
        )));
    }

    // The administrator of a namespace may read only that one.
    for (id, item) in selection.items.iter().filter(|(id, _)| id.resource == NAMESPACES) {
        if uid(&Location::new(id, "v1").get(api)?.body) == uid(&item.object) {
            return Ok(());
        }
    }

    Err(Error::OtherCluster(format!(
        "the history may be of another cluster than the one in the kubeconfig: {}",
        live.message()
    )))
}
