//! DELETE of a collection: every object that the selectors match, each by the rules of a single deletion.

use std::sync::Arc;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use http::StatusCode;
use kuorum_apiserver_admission::Chain;
use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_http::response::Response;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_overload::cpu_isolation;
use kuorum_apiserver_state::context::{Request, ResourceRequest};
use kuorum_apiserver_state::loopback::Loopback;
use kuorum_apiserver_state::objects::ObjectStorage;
use kuorum_apiserver_state::response::api_response;
use kuorum_apiserver_state::workers::Workers;
use kuorum_cache::Object;
use kuorum_kinds::field::FieldError;
use kuorum_kinds::metadata::object_meta;

use super::delete::options::{DeleteOptions, IGNORE_READ_ERRORS};
use super::list::token::ContinueToken;
use super::list::{Page, Query, response};
use super::{delete, list};

/// The defaults of `--delete-collection-workers`. Upstream's is 1 for all objects.
const WORKERS_DEFAULT: usize = 32;
const WEBHOOK_WORKERS_DEFAULT: usize = 1;
/// One more object is deleted at a time after each so many. A small collection thus goes in the order of its names, and
/// stops at the first error, as under kube-apiserver's default.
const OBJECTS_PER_WORKER: usize = 8;
/// A deletion holds several decoded copies of its object, and many requests may delete at once.
const DECODED_FACTOR: usize = 64;

/// Deletes the matching objects, and responds with the list from before the deletion, or with a `Status` if that list
/// can no longer be read.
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

    let is_continued = !list_options.continue_token.is_empty();
    let configured = request.app.config.delete_collection_workers;
    let workers = configured.map(|count| usize::try_from(count).unwrap_or(1));
    let mut deletion = Deletion {
        objects: &objects,
        workers: workers.unwrap_or(WORKERS_DEFAULT),
        webhook_workers: Workers::new(workers.unwrap_or(WEBHOOK_WORKERS_DEFAULT)),
        admission,
        options: &options,
        is_continued,
        deleted: 0,
    };
    let first = query.first_page(request).await?;
    deletion.delete_page(&first).await?;
    if !query.is_cut(&first) {
        return response::with_deleted(request, first);
    }

    let mut next = first.next.clone();
    let mut last_revision = first.revision();
    while let Some(token) = next {
        let page = later_page(request, &query, token).await?;
        deletion.delete_page(&page).await?;
        last_revision = page.revision();
        next = page.next;
    }

    // The deleted objects do not fit into memory, so the response reads them again, unless they are compacted.
    if last_revision != first.revision() || first.revision() < request.app.cache.compact_revision() {
        return Ok(api_response::success(request, StatusCode::OK, None));
    }
    response::with_all_pages(request, query, first)
}

/// Reads a page after the first. If their revision has been compacted, the deletion goes on at the latest one, unless
/// the client has asked for the objects of exactly that revision.
async fn later_page(request: &ResourceRequest<'_>, query: &Query, token: ContinueToken) -> Result<Page, ApiError> {
    let page = query.later_page(request, &token).await;
    let is_expired = page.as_ref().is_err_and(|error| error.code() == StatusCode::GONE);
    if !is_expired || query.options.resource_version_match == "Exact" {
        return page;
    }

    let latest = ContinueToken { revision: None, ..token };
    query.later_page(request, &latest).await
}

struct Deletion<'a> {
    objects: &'a ObjectStorage<'a>,
    workers: usize,
    webhook_workers: Workers,
    admission: &'a Chain,
    options: &'a DeleteOptions,
    /// Whether the client deletes in pages, and this is not the first. It then gets all workers from the start.
    is_continued: bool,
    deleted: usize,
}

impl Deletion<'_> {
    async fn delete_page(&mut self, page: &Page) -> Result<(), ApiError> {
        let mut items = page.items().peekable();
        let mut running = FuturesUnordered::new();
        let (mut running_bytes, mut deleted, mut outcome) = (0, self.deleted, Ok(()));
        loop {
            while outcome.is_ok()
                && let Some(object) =
                    items.next_if(|next| self.has_room(deleted, running.len(), running_bytes + next.json_len()))
            {
                let bytes = object.json_len();
                running_bytes += bytes;
                running.push(self.delete(object).map(move |outcome| (outcome, bytes)));
            }

            // After an error, the others are awaited, so that none is deleted after the response. Those that have yet
            // to call a webhook give up.
            let Some((of_object, bytes)) = running.next().await else { break };
            if of_object.is_err() {
                self.webhook_workers.stop();
            }
            outcome = outcome.and(of_object);
            running_bytes -= bytes;
            deleted += 1;
        }

        drop(running);
        self.deleted = deleted;
        outcome
    }

    /// Whether another deletion may begin beside the `running` ones. With it, their objects would have these `bytes`.
    fn has_room(&self, deleted: usize, running: usize, bytes: usize) -> bool {
        let app = self.objects.request.app;
        let has_worker = running < self.workers && (self.is_continued || running <= deleted / OBJECTS_PER_WORKER);
        let pool_quarter = || app.cache.memory_shares().pool_quarter(app.cache.memory_usage().heap);
        running == 0 || (has_worker && bytes * DECODED_FACTOR <= pool_quarter())
    }

    async fn delete(&self, object: Arc<Object>) -> Result<(), ApiError> {
        // Like kube-apiserver, this deletes by name for other clients, and so also an object that has been recreated.
        let mut options = self.options.clone();
        if self.objects.request.base.parts().extensions.get::<Loopback>().is_some() {
            options.uid = Some(object_meta(&object.value()).uid().to_owned());
        }

        let collection_worker = Some(self.webhook_workers.claim());
        let base = Request { collection_worker, ..self.objects.request.base.clone() };
        let request = ResourceRequest { base: &base, ..*self.objects.request };
        let objects = self.objects.for_copy(&request);

        // An object that is being deleted already may not wait for the store.
        cpu_isolation::checkpoint().await;
        match delete::delete_one(&objects, self.admission, object.namespace(), object.name(), &options).await {
            Ok(_) => Ok(()),
            // The object was deleted concurrently.
            Err(error) if error.code() == StatusCode::NOT_FOUND => Ok(()),
            Err(error) => Err(error),
        }
    }
}
