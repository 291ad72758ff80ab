//! DELETE of a collection: every object that the selectors match, each by the rules of a single deletion.

use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kuorum_apiserver_admission::Chain;
use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_http::response::Response;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_overload::cpu_isolation;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_apiserver_state::loopback::Loopback;
use kuorum_apiserver_state::objects::ObjectStorage;
use kuorum_cache::Object;
use kuorum_kinds::field::FieldError;
use kuorum_kinds::metadata::object_meta;

use super::delete::options::{DeleteOptions, IGNORE_READ_ERRORS};
use super::list::{Page, Query, response};
use super::{delete, list};

/// Objects are deleted one at a time, as in kube-apiserver. But the front-end is closed until enough of a large
/// resource is gone, which can be a million objects.
const CLOSED_CONCURRENCY: usize = 64;

/// Deletes the matching objects, and responds with the list from before the deletion.
pub async fn delete_collection(
    request: &ResourceRequest<'_>,
    admission: &Chain,
    payload: Payload,
) -> Result<Response, ApiError> {
    let mut query = Query::parse(request)?;
    let objects = ObjectStorage::new(request)?;
    let body = request.base.read_body(payload).await?;
    let options = DeleteOptions::from_request(request, &body)?;
    if options.ignore_read_errors {
        let detail = "is not allowed with DELETECOLLECTION, try again after removing the option";
        let error = FieldError::invalid(IGNORE_READ_ERRORS.as_str(), &true.into(), detail);
        return Err(ApiError::invalid("meta.k8s.io", "DeleteOptions", "", &[error]));
    }

    list::check_list_view(request)?;
    let list_options = &mut query.options;
    if list_options.resource_version_match.is_empty() && !matches!(list_options.resource_version.as_str(), "" | "0") {
        // kube-apiserver paginates this list, which makes it read exactly this version.
        list_options.resource_version_match = "Exact".to_owned();
    }

    let deletion = Deletion {
        objects: &objects,
        admission,
        options: &options,
        concurrency: if request.app.store.is_closed() { CLOSED_CONCURRENCY } else { 1 },
    };
    let first = query.first_page(request).await?;
    deletion.delete_page(&first).await?;
    if !query.is_cut(&first) {
        return response::with_deleted(request, first);
    }

    let mut next = first.next.clone();
    while let Some(token) = next {
        let page = query.later_page(request, &token).await?;
        deletion.delete_page(&page).await?;
        next = page.next;
    }

    // The deleted objects do not fit into memory, so the response reads them again.
    response::with_all_pages(request, query, first)
}

struct Deletion<'a> {
    objects: &'a ObjectStorage<'a>,
    admission: &'a Chain,
    options: &'a DeleteOptions,
    concurrency: usize,
}

impl Deletion<'_> {
    async fn delete_page(&self, page: &Page) -> Result<(), ApiError> {
        let mut items = page.items();
        let mut running = FuturesUnordered::new();
        loop {
            let next = items.by_ref().take(self.concurrency - running.len());
            for object in next {
                running.push(self.delete(object));
            }

            match running.next().await {
                Some(outcome) => outcome?,
                None => return Ok(()),
            }
        }
    }

    async fn delete(&self, object: Arc<Object>) -> Result<(), ApiError> {
        // Like kube-apiserver, this deletes by name for other clients, and so also an object that has been recreated.
        let mut options = self.options.clone();
        if self.objects.request.base.parts().extensions.get::<Loopback>().is_some() {
            options.uid = Some(object_meta(&object.value()).uid().to_owned());
        }

        // A dry run, or an object that is being deleted already, does not wait for the store.
        cpu_isolation::checkpoint().await;
        match delete::delete_one(self.objects, self.admission, object.namespace(), object.name(), &options).await {
            Ok(_) => Ok(()),
            // The object was deleted concurrently.
            Err(error) if error.code() == http::StatusCode::NOT_FOUND => Ok(()),
            Err(error) => Err(error),
        }
    }
}
