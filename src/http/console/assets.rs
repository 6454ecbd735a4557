//! The page and its files, which are built into the binary.

use axum::Router;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use ring::digest::{SHA256, digest};

use super::Console;

/// Path, content type, content.
const ASSETS: [(&str, &str, &[u8]); 4] = [
    (
        "/",
        "text/html; charset=utf-8",
        include_bytes!("web/dist/index.html"),
    ),
    (
        "/assets/app.js",
        "text/javascript; charset=utf-8",
        include_bytes!("web/dist/app.js"),
    ),
    (
        "/assets/app.css",
        "text/css; charset=utf-8",
        include_bytes!("web/dist/app.css"),
    ),
    (
        "/assets/favicon.svg",
        "image/svg+xml",
        include_bytes!("web/dist/favicon.svg"),
    ),
];

pub(super) fn routes() -> Router<Console> {
    let mut routes = Router::new();
    for (path, content_type, content) in ASSETS {
        let hash = digest(&SHA256, content);
        let hex = hash.as_ref()[..12].iter().map(|it| format!("{it:02x}"));
        let tag = format!("\"{}\"", hex.collect::<String>());
        let handler =
            move |headers: HeaderMap| async move { respond(&headers, &tag, content_type, content) };
        routes = routes.route(path, get(handler));
    }
    routes
}

fn respond(request: &HeaderMap, tag: &str, content_type: &str, content: &'static [u8]) -> Response {
    // File names stay the same between releases, so browsers must revalidate each time.
    let caching = [(header::ETAG, tag), (header::CACHE_CONTROL, "no-cache")];
    let known = request.get(header::IF_NONE_MATCH);
    if known.is_some_and(|it| it.to_str().is_ok_and(|it| it.contains(tag))) {
        return (StatusCode::NOT_MODIFIED, caching).into_response();
    }
    (caching, [(header::CONTENT_TYPE, content_type)], content).into_response()
}
