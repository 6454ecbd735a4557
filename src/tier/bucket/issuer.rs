//! The HTTP layer below the library's token providers for Azure and Google.
//!
//! Every request goes to the host that the settings name, also when Google's provider falls back to its fixed address.
//! A provider sees only checked tokens, since it panics on one that does not fit a header or whose expiry overflows.

use futures_util::future::BoxFuture;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService,
};
use serde_json::{Value, json};

use super::limits::ResponseLimit;
use super::transport::{Transport, rejected};
use ringmain_config::tier::RemoteConfig;

/// About 35,000 years, as a duration or since 1970.
const EXPIRY_SECONDS_MAX: u64 = 1 << 40;

#[derive(Debug, Clone)]
pub(super) struct Issuer {
    transport: Transport,
    /// The scheme, the host and the port.
    origin: String,
}

impl HttpConnector for Issuer {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

impl HttpService for Issuer {
    fn call<'a, 'future>(
        &'a self,
        request: HttpRequest,
    ) -> BoxFuture<'future, Result<HttpResponse, HttpError>>
    where
        'a: 'future,
        Self: 'future,
    {
        Box::pin(self.send(request))
    }
}

impl Issuer {
    pub fn new(remote: &RemoteConfig, url: &str) -> Result<Self, String> {
        let parsed = url::Url::parse(url).map_err(|error| error.to_string())?;
        Ok(Self {
            transport: Transport::new(remote, url)?,
            origin: parsed.origin().ascii_serialization(),
        })
    }

    async fn send(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let target = request.uri().path_and_query().map_or("/", |it| it.as_str());
        let url = format!("{}{target}", self.origin).parse();
        *request.uri_mut() = url.map_err(|_| rejected("the issuer's URL is malformed"))?;
        request.extensions_mut().insert(ResponseLimit::Token);
        let response = self.transport.call(request).await?;
        if !response.status().is_success() {
            return Ok(response);
        }
        let token = checked_token(&response.into_body().bytes().await?);
        let token = token.ok_or_else(|| rejected("the issuer's response has no valid token"))?;
        Ok(HttpResponse::new(token.to_string().into()))
    }
}

/// Keeps only the fields that the providers read.
fn checked_token(body: &[u8]) -> Option<Value> {
    let fields: Value = serde_json::from_slice(body).ok()?;
    let token = fields["access_token"].as_str()?;
    if token.is_empty() || !token.bytes().all(|it| it.is_ascii_graphic()) {
        return None;
    }
    let seconds = |name: &str| {
        let seconds = fields[name]
            .as_u64()
            .or_else(|| fields[name].as_str()?.parse().ok());
        seconds.filter(|it| *it <= EXPIRY_SECONDS_MAX)
    };
    let (expires_in, expires_on) = (seconds("expires_in"), seconds("expires_on"));
    expires_in.or(expires_on)?;
    Some(
        json!({"access_token": token, "expires_in": expires_in, "expires_on": expires_on.map(|it| it.to_string())}),
    )
}
