//! Responses with objects: their versions, their views (Table, metadata), compression and WebSockets.

pub mod api_response;
pub mod compression;
pub mod partial;
pub mod render;
pub mod served_json;
pub mod table;
pub mod websocket;
