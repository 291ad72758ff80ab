//! What a list asks for, and the reading of its pages at the right revision.

use std::time::Instant;

use http::StatusCode;
use kuorum_apiserver_http::request::options::ListOptions;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_overload::fair_queue::Urgency;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_apiserver_state::conversion::{self, WebhookUse};
use kuorum_apiserver_state::objects::{fence, version};
use kuorum_cache::Resource;

use super::Page;
use super::items::{Items, ShardInfo};
use super::scan::{Scan, Scanned};
use super::token::ContinueToken;
use crate::verbs::holds::Holds;
use crate::verbs::selection::Selection;

pub struct Query {
    pub options: ListOptions,
    /// It may not be loaded, and its pages then come from the store.
    pub resource: Resource,
    selection: Selection,
}

impl Query {
    pub fn parse(request: &ResourceRequest<'_>) -> Result<Self, ApiError> {
        let options = ListOptions::parse(request.query)?;
        let resource = request.app.resource(request.kind)?;
        let selection = Selection::parse(request, &resource, &options)?;
        Ok(Query { options, resource, selection })
    }

    /// Fails with 429 if the resource is not loaded, and this is a list that many clients would have the store scan.
    pub(super) fn check_servable(&self, request: &ResourceRequest<'_>) -> Result<(), ApiError> {
        // Upstream: `shouldDelegateListOnNotReadyCache`.
        let is_plain_page = self.options.limit > 0 && self.selection.everything;
        if is_plain_page {
            return Ok(());
        }

        // Only administrators get here on a closed front-end, and must find out what to delete.
        if self.resource.is_unloaded() {
            return Ok(());
        }
        request.app.check_loaded(&self.resource)
    }

    /// A later page goes first, because the earlier ones are wasted unless the list completes.
    pub(super) fn urgency(&self) -> Urgency {
        if self.options.continue_token.is_empty() {
            Urgency::Normal
        } else {
            Urgency::Urgent
        }
    }

    /// Whether the client has asked for all objects, but they are read from the store, and more follow `page`.
    pub fn is_cut(&self, page: &Page) -> bool {
        page.next.is_some() && self.options.limit <= 0
    }

    /// Reads the page that the options request.
    pub async fn first_page(&self, request: &ResourceRequest<'_>) -> Result<Page, ApiError> {
        self.read(request, &self.options, Holds::default()).await
    }

    /// Reads the page after one that [`Query::is_cut`]. The caller keeps the first page's holds.
    pub async fn later_page(&self, request: &ResourceRequest<'_>, token: &ContinueToken) -> Result<Page, ApiError> {
        let options = ListOptions { continue_token: token.encode(), ..ListOptions::default() };
        self.read(request, &options, Holds::for_later_page()).await
    }

    async fn read(
        &self,
        request: &ResourceRequest<'_>,
        options: &ListOptions,
        mut holds: Holds,
    ) -> Result<Page, ApiError> {
        let token = parse_token(options)?;
        let started = Instant::now();
        let fresh = self.wait_for_revision(request, options, token.as_ref()).await;
        self.resource.record_read_wait(started.elapsed());
        let exact_revision = fresh?;
        let prefix = self.omitted_prefix(request);

        let scan = Scan {
            request,
            resource: &self.resource,
            selection: &self.selection,
            start: token
                .as_ref()
                .map(|token| format!("{prefix}{}", token.start))
                .unwrap_or_default(),
            limit: page_limit(&self.resource, options),
            has_limit: options.limit > 0,
            holds: &mut holds,
        };
        let scanned = scan.run(exact_revision).await;
        let Scanned { revision, items, rest } = scanned.map_err(|error| offer_continuation(error, token))?;

        let shard_info = self
            .selection
            .shard_selector
            .as_ref()
            .map(|shard| ShardInfo { selector: shard.to_string() });
        let mut page = Page {
            revision,
            items,
            holds,
            next: None,
            remaining: None,
            shard_info,
        };
        if let Some(rest) = rest {
            let key = rest.after.key();
            page.next = Some(ContinueToken::after(key.trim_prefix(&prefix), Some(revision)));
            if self.selection.everything {
                page.remaining = rest.count;
            }
        }

        match self.selection.webhook_use(request) {
            Some(WebhookUse::Required) => convert_page(request, &mut page).await?,
            Some(WebhookUse::Optional) => try_convert_page(request, &page).await,
            None => {}
        }
        Ok(page)
    }

    /// Waits until the caches are as fresh as the list requires. Returns its revision, unless any later one will do.
    async fn wait_for_revision(
        &self,
        request: &ResourceRequest<'_>,
        options: &ListOptions,
        token: Option<&ContinueToken>,
    ) -> Result<Option<u64>, ApiError> {
        let requested = token.map_or(options.version()?, |token| token.revision);
        let Some(revision) = requested else {
            if !request.fenced {
                fence(request.app, request.deadline).await?;
            }
            return Ok(None);
        };
        version::wait_for_revision(request, revision).await?;

        // A list of a single object has one page.
        let paginates = options.limit > 0 && self.selection.scope.key(self.resource.spec().namespaced).is_none();
        let is_exact = match options.resource_version_match.as_str() {
            "Exact" => true,
            // Without `resourceVersionMatch`, a limit makes the version exact, as upstream.
            "" => paginates,
            _ => false,
        };

        // All pages of a list have the revision of the first. The revision 0 stands for any.
        if (is_exact || token.is_some()) && revision > 0 {
            Ok(Some(revision))
        } else {
            Ok(None)
        }
    }

    /// Returns the part of the keys that continue tokens omit.
    fn omitted_prefix(&self, request: &ResourceRequest<'_>) -> String {
        if self.resource.spec().namespaced && !request.info.namespace.is_empty() {
            format!("{}/", request.info.namespace)
        } else {
            String::new()
        }
    }
}

fn parse_token(options: &ListOptions) -> Result<Option<ContinueToken>, ApiError> {
    if options.continue_token.is_empty() {
        return Ok(None);
    }

    let token = ContinueToken::decode(&options.continue_token)
        .map_err(|error| ApiError::bad_request(format!("invalid continue token: {error}")))?;
    if !matches!(options.resource_version.as_str(), "" | "0") {
        return Err(ApiError::bad_request("specifying resource version is not allowed when using continue"));
    }
    Ok(Some(token))
}

/// Has the conversion webhook convert the page's objects. A read-only front-end omits those that would need it.
async fn convert_page(request: &ResourceRequest<'_>, page: &mut Page) -> Result<(), ApiError> {
    let mut objects: Vec<_> = page.items().collect();
    conversion::retain_listable(request, &mut objects);
    conversion::ensure_converted(request, &objects).await?;

    if request.app.config.is_read_only() {
        page.items = Items::Selected(objects.into_iter());
        page.remaining = None;
    }
    Ok(())
}

/// Like [`convert_page`], but the objects that the webhook does not convert in time keep their stored metadata.
async fn try_convert_page(request: &ResourceRequest<'_>, page: &Page) {
    let objects: Vec<_> = page.items().collect();
    let converted = conversion::convert_if_possible(request.base, request.kind, &objects, request.deadline).await;
    conversion::hold(request, converted);
}

/// kube-apiserver's watch cache ignores the limit if `resourceVersion` is the text `0`, but it does not hold Events.
/// Upstream: `computeListLimit`.
fn page_limit(resource: &Resource, options: &ListOptions) -> usize {
    let is_ignored =
        options.resource_version == "0" && !resource.is_evicted() && resource.spec().prefix != "/registry/core/events/";
    match usize::try_from(options.limit) {
        Ok(limit) if limit > 0 && !is_ignored => limit,
        _ => usize::MAX,
    }
}

/// Adds a token for an inconsistent continuation to the 410 for a token whose revision has been compacted.
fn offer_continuation(error: ApiError, token: Option<ContinueToken>) -> ApiError {
    match token {
        Some(token) if error.code() == StatusCode::GONE => {
            ApiError::expired(INCONSISTENT).with_continue(ContinueToken { revision: None, ..token }.encode())
        }
        _ => error,
    }
}

const INCONSISTENT: &str = "The provided continue parameter is too old to display a consistent list result. You can start a new list without the continue parameter, or use the continue token in this response to retrieve the remainder of the results. Continuing with the provided token results in an inconsistent list - objects that were created, modified, or deleted between the time the first chunk was returned and now may show up in the list.";
