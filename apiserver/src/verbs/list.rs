//! The list verb: filters, paginates and streams a current or historical snapshot.
//!
//! [`Query`] finds a [`Page`] of objects, in memory or in the store. The page owns the memory that they take, and
//! `response` hands it over to the body.

pub mod body;
mod items;
mod page;
mod parts;
pub mod protobuf_body;
mod query;
pub mod response;
mod scan;
mod streamed;
pub mod token;

use kuorum_apiserver_http::request::negotiate::View;
use kuorum_apiserver_http::response::Response;
use kuorum_apiserver_http::status::{ApiError, go_package};
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_apiserver_state::response::render::Renderer;

pub use self::page::Page;
pub use self::query::Query;

pub async fn list(request: &ResourceRequest<'_>) -> Result<Response, ApiError> {
    let query = Query::parse(request)?;
    query.check_servable(request)?;
    check_list_view(request)?;
    let renderer = Renderer::for_request(request)?;

    let page = query.first_page(request).await?;
    page.admit(request, query.urgency())?;
    if query.is_cut(&page) {
        return response::with_all_pages(request, query, page);
    }
    Ok(response::with_page(request, renderer, page).await)
}

/// Rejects the `PartialObjectMetadata` view, which only applies to single objects.
pub fn check_list_view(request: &ResourceRequest<'_>) -> Result<(), ApiError> {
    if request.accept.view != View::PartialObjectMetadata {
        return Ok(());
    }

    let descriptor = &request.kind.descriptor;
    Err(ApiError::not_acceptable(format!(
        "you requested PartialObjectMetadata, but the requested object is a list (*{}.{})",
        go_package(descriptor.group),
        descriptor.list_kind()
    )))
}
