//! DELETE of a collection: every object that the selectors match, each by the rules of a single deletion.

use kuorum_apiserver_admission::Chain;
use kuorum_apiserver_core::body::Payload;
use kuorum_apiserver_core::context::{ResourceRequest, Response};
use kuorum_apiserver_core::loopback::Loopback;
use kuorum_apiserver_core::objects::ObjectStorage;
use kuorum_apiserver_core::overload::cpu_isolation;
use kuorum_apiserver_core::request::options::ListOptions;
use kuorum_apiserver_core::status::ApiError;
use kuorum_kinds::field::FieldError;
use kuorum_kinds::metadata::object_meta;

use super::delete::options::{DeleteOptions, IGNORE_READ_ERRORS};
use super::selection::Selection;
use super::{delete, list};

/// Deletes the matching objects, and responds with the list from before the deletion.
pub async fn delete_collection(
    request: &ResourceRequest<'_>,
    admission: &Chain,
    payload: Payload,
) -> Result<Response, ApiError> {
    let mut list_options = ListOptions::parse(request.query)?;
    let objects = ObjectStorage::new(request)?;
    let resource = request.app.resource(request.kind)?;
    let selection = Selection::parse(request, &resource, &list_options)?;
    let body = request.base.read_body(payload).await?;
    let options = DeleteOptions::from_request(request, &body)?;
    if options.ignore_read_errors {
        let detail = "is not allowed with DELETECOLLECTION, try again after removing the option";
        let error = FieldError::invalid(IGNORE_READ_ERRORS.as_str(), &true.into(), detail);
        return Err(ApiError::invalid("meta.k8s.io", "DeleteOptions", "", &[error]));
    }

    list::check_list_view(request)?;
    if list_options.resource_version_match.is_empty() && !matches!(list_options.resource_version.as_str(), "" | "0") {
        // kube-apiserver paginates this list, which makes it read exactly this version.
        list_options.resource_version_match = "Exact".to_owned();
    }

    let first = list::read_page(request, &resource, &selection, &list_options).await?;
    delete_page(&objects, admission, &first, &options).await?;
    if !first.is_cut(&list_options) {
        return list::respond_with_deleted(request, first);
    }

    let mut next = first.next.clone();
    while let Some(token) = next {
        let page = list::read_next_page(request, &selection, &token).await?;
        delete_page(&objects, admission, &page, &options).await?;
        next = page.next;
    }

    // The deleted objects do not fit into memory, so the response reads them again.
    list::respond_in_pages(request, selection, first)
}

async fn delete_page(
    objects: &ObjectStorage<'_>,
    admission: &Chain,
    page: &list::Page,
    options: &DeleteOptions,
) -> Result<(), ApiError> {
    // Like kube-apiserver, this deletes by name for other clients, and so also an object that has been recreated.
    let is_controller = objects.request.base.parts().extensions.get::<Loopback>().is_some();
    let mut options = options.clone();

    for object in page.items() {
        if is_controller {
            options.uid = Some(object_meta(&object.value()).uid().to_owned());
        }

        // A dry run, or an object that is being deleted already, does not wait for the store.
        cpu_isolation::checkpoint().await;
        match delete::delete_one(objects, admission, object.namespace(), object.name(), &options).await {
            Ok(_) => {}
            // The object was deleted concurrently.
            Err(error) if error.code() == http::StatusCode::NOT_FOUND => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
