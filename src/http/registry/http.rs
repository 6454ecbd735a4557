//! The registry's HTTP server. Every error has Confluent's form.

use std::io;
use std::sync::Arc;

use axum::body::to_bytes;
use axum::extract::{ConnectInfo, Request as HttpRequest, State};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response as HttpResponse};
use axum::{Router, middleware};
use serde_json::{Value, json};

use super::SchemaRegistry;
use super::access::Access;
use crate::admin::{HttpListener, Peer, check_host, negotiate};
use ringmain_io::tasks::spawn;
use ringmain_registry::RegistryError;
use ringmain_registry::api::{BODY_BYTES_MAX, Request, VIA};
use ringmain_registry::service::Response;

/// A body is held three times: as received, as text, and as a record of the topic.
const BODY_COPIES: usize = 3;
const TARGET_BYTES_MAX: usize = 16 << 10;
/// The first is the default.
const JSON_TYPES: [&str; 3] = [
    "application/vnd.schemaregistry.v1+json",
    "application/vnd.schemaregistry+json",
    "application/json",
];
/// Confluent's clients send this header if they ignore unknown JSON properties.
const TOLERANT_HEADER: &str = "confluent-accept-unknown-properties";

struct Server {
    registry: SchemaRegistry,
    access: Access,
    /// The host names that the `Host` header may have. IP addresses are always allowed.
    hosts: Vec<String>,
}

/// Spawns the server on the current runtime.
pub(super) fn serve(
    socket: std::net::TcpListener,
    registry: SchemaRegistry,
    access: Access,
    hosts: Vec<String>,
) -> io::Result<()> {
    socket.set_nonblocking(true)?;
    let socket = tokio::net::TcpListener::from_std(socket)?;
    let memory = Arc::clone(access.state.http_memory());
    let listener = HttpListener::new(socket, Arc::clone(&access.listener), VIA, memory)?;
    let negotiation = middleware::from_fn_with_state(Some(Arc::clone(&access.listener)), negotiate);
    let routes = Router::new()
        .fallback(handle)
        .layer(negotiation)
        .with_state(Arc::new(Server {
            registry,
            access,
            hosts,
        }));
    let served = axum::serve(
        listener,
        routes.into_make_service_with_connect_info::<Peer>(),
    );
    spawn(async move {
        if let Err(error) = served.await {
            ringmain_base::log::error!(%error, "the schema registry's server has stopped");
        }
    });
    Ok(())
}

async fn handle(
    State(server): State<Arc<Server>>,
    ConnectInfo(peer): ConnectInfo<Peer>,
    request: HttpRequest,
) -> HttpResponse {
    let accepted = text(request.headers(), "accept");
    let media_type = JSON_TYPES
        .into_iter()
        .find(|it| accepted.contains(it))
        .unwrap_or(JSON_TYPES[0]);
    let responded = async { render(server.respond(&peer, request).await, media_type) };
    let refusal = || {
        render(
            Err(RegistryError::new(503, "Too many connections; try again")),
            media_type,
        )
    };
    peer.serving(false, Box::pin(responded), &refusal).await
}

impl Server {
    async fn respond(&self, peer: &Peer, request: HttpRequest) -> Response {
        let (head, body) = request.into_parts();
        check_host(&self.hosts, VIA, &head.headers).map_err(|it| RegistryError::new(403, it))?;
        let caller = self.access.caller(peer, &head).await?;
        let target = head.uri.path_and_query().map_or("/", |it| it.as_str());
        if target.len() > TARGET_BYTES_MAX {
            return Err(RegistryError::new(
                414,
                format!("A URL may have {TARGET_BYTES_MAX} bytes"),
            ));
        }
        if let Some(body) = self
            .metadata(head.uri.path())
            .filter(|_| head.method == Method::GET)
        {
            return Ok(body.to_string());
        }
        check_media_type(&head.method, &head.headers)?;
        let body = peer.admit_body(body, BODY_BYTES_MAX, BODY_COPIES).await?;
        let Ok(bytes) = peer.receiving(to_bytes(body, BODY_BYTES_MAX)).await else {
            let message = format!(
                "A request may have {BODY_BYTES_MAX} bytes; split the schema with references"
            );
            return Err(RegistryError::new(413, message));
        };
        let body = str::from_utf8(&bytes)
            .map_err(|_| RegistryError::new(400, "The body must be UTF-8"))?;
        let request = Request {
            is_from_old_client: text(&head.headers, "user-agent").starts_with("Java/")
                && !head.headers.contains_key(TOLERANT_HEADER),
            ..Request::new(
                head.method.as_str(),
                target,
                body.trim_start_matches('\u{feff}'),
            )
        };
        drop(bytes);
        self.registry.call(request, caller).await
    }

    /// The routes that describe the server.
    fn metadata(&self, path: &str) -> Option<Value> {
        match path.strip_prefix("/v1/metadata/")? {
            "id" => {
                let cluster = self.access.state.image().cluster_id().to_string();
                let clusters =
                    json!({"kafka-cluster": cluster, "schema-registry-cluster": "schema-registry"});
                Some(json!({"scope": {"path": [], "clusters": clusters}}))
            }
            "deployment" => Some(json!({"attributes": []})),
            "version" => Some(json!({"version": env!("CARGO_PKG_VERSION"), "commitId": ""})),
            _ => None,
        }
    }
}

/// A browser sends other types to another site only after a preflight, which fails here.
fn check_media_type(method: &Method, headers: &HeaderMap) -> Result<(), RegistryError> {
    let media_type = text(headers, "content-type")
        .split(';')
        .next()
        .unwrap_or_default();
    let is_accepted = match &*media_type.trim().to_ascii_lowercase() {
        _ if method != Method::POST && method != Method::PUT => true,
        "" => !headers.contains_key(header::ORIGIN),
        media_type => JSON_TYPES.contains(&media_type) || media_type == "application/octet-stream",
    };
    let message = format!(
        "Unsupported media type; send the header `Content-Type: {}`",
        JSON_TYPES[0]
    );
    is_accepted
        .then_some(())
        .ok_or_else(|| RegistryError::new(415, message))
}

fn render(response: Response, media_type: &'static str) -> HttpResponse {
    let (status, body) = match response {
        Ok(body) if body.is_empty() => (204, body),
        Ok(body) => (200, body),
        Err(error) => (
            error.status(),
            serde_json::to_string(&error).unwrap_or_default(),
        ),
    };
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let headers = [
        (header::CONTENT_TYPE, media_type),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    let mut response = (status, headers, body).into_response();
    if status == StatusCode::UNAUTHORIZED {
        let challenge = HeaderValue::from_static("Basic realm=\"Ringmain\", charset=\"UTF-8\"");
        response
            .headers_mut()
            .insert(header::WWW_AUTHENTICATE, challenge);
    }
    response
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers
        .get(name)
        .and_then(|it| it.to_str().ok())
        .unwrap_or_default()
}
