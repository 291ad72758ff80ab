//! Detects protocol upgrade requests.

use http::HeaderMap;
use http::header::{CONNECTION, HeaderName, UPGRADE};

/// Whether the request is any protocol upgrade, matched as loosely as upstream's `IsUpgradeRequest`.
pub fn is_upgrade(headers: &HeaderMap) -> bool {
    let mut values = headers.get_all(CONNECTION).into_iter().filter_map(|value| value.to_str().ok());
    values.any(|value| value.to_ascii_lowercase().contains("upgrade"))
}

/// Whether the request opens a WebSocket. This is never true for HTTP/2, which uses extended CONNECT instead.
pub fn is_websocket(headers: &HeaderMap) -> bool {
    let has = |name: HeaderName, token: &str| {
        let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
        values
            .flat_map(|value| value.split(','))
            .any(|item| item.trim().eq_ignore_ascii_case(token))
    };
    has(CONNECTION, "upgrade") && has(UPGRADE, "websocket")
}
