//! DELETE of a collection: every object that the selectors match, each by the rules of a single deletion.

use kuorum_kinds::field::FieldError;

use super::delete_options::{DeleteOptions, IGNORE_READ_ERRORS};
use super::selection::Selection;
use super::{delete, list};
use crate::admission::Chain;
use crate::body::Payload;
use crate::call::{Call, Response};
use crate::objects::Objects;
use crate::request::options::ListOptions;
use crate::scheduler;
use crate::status::ApiError;

/// Deletes the objects of a list; answers with the list as it was.
pub async fn delete_collection(call: &Call<'_>, admission: &Chain, payload: Payload) -> Result<Response, ApiError> {
    let mut list_options = ListOptions::parse(call.query)?;
    let objects = Objects::of(call)?;
    let selection = Selection::parse(call, &objects.resource, &list_options)?;
    let body = payload.read().await?;
    let options = DeleteOptions::read(call, &body)?;
    if options.ignore_read_errors {
        let why = "is not allowed with DELETECOLLECTION, try again after removing the option";
        let error = FieldError::invalid(IGNORE_READ_ERRORS, &true.into(), why);
        return Err(ApiError::invalid("meta.k8s.io", "DeleteOptions", "", &[error]));
    }
    list::check_view(call)?;
    if list_options.resource_version_match.is_empty() && !matches!(list_options.resource_version.as_str(), "" | "0") {
        // The real server lists in pages, which begins at exactly this version.
        list_options.resource_version_match = "Exact".to_owned();
    }
    let page = list::find(call, &objects.resource, &selection, &list_options).await?;
    let meta = page.meta();
    let chosen: Vec<_> = page.into_items().collect();
    for object in &chosen {
        // A dry run, or an object that is being deleted already, does not wait for the store.
        scheduler::checkpoint().await;
        match delete::remove(&objects, admission, object.namespace(), object.name(), &options).await {
            Ok(_) => {}
            // Gone meanwhile: that is what was wanted.
            Err(error) if error.code() == http::StatusCode::NOT_FOUND => {}
            Err(error) => return Err(error),
        }
    }
    list::chosen(call, chosen, meta)
}
