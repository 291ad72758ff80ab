//! Responses with objects: their versions, and their views (Table, metadata).

pub mod api_response;
pub mod partial;
pub mod render;
pub mod served_json;
pub mod table;
