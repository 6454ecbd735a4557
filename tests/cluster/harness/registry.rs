//! The nodes' schema registries, over HTTP.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::node::Node;
use super::security::{ADMIN, password};
use super::{Cluster, wait_for};

/// Outside of the ports that the network faults block.
pub const REGISTRY_PORT: u16 = 19096;

#[derive(Debug, Clone)]
pub struct Registry {
    url: String,
    pub user: Option<&'static str>,
    pub timeout: Duration,
    /// The header `Host`, if it is not the address.
    pub host: Option<&'static str>,
}

impl Cluster {
    /// Call it after [`Cluster::secure`], and before the first start.
    pub fn enable_registry(&mut self) {
        for node in &mut self.nodes {
            let address = node.address(REGISTRY_PORT).to_string();
            node.set("ringmain.schema.registry.listen", &address);
            if node.is_secured {
                node.set("ringmain.schema.registry.security.listener", "CLIENT");
            }
        }
    }
}

impl Node {
    pub fn registry(&self) -> Registry {
        Registry {
            url: format!("http://{}", self.address(REGISTRY_PORT)),
            user: self.is_secured.then_some(ADMIN),
            timeout: Duration::from_secs(60),
            host: None,
        }
    }

    pub fn registry_status(&self) -> Value {
        serde_json::from_str::<Value>(&self.get("/v1/status").1).unwrap()["schema_registry"].take()
    }
}

/// Returns a schema that is unique to `name`, and compatible with all others from this function.
pub fn schema(name: &str) -> Value {
    json!({"schema": format!(r#"{{"type":"record","name":"R","doc":"{name}","fields":[]}}"#)})
}

impl Registry {
    /// `line` is a method and a target. The error has the body, or says why there is none.
    pub fn call(&self, line: &str, body: &Value) -> Result<Value, Value> {
        let (method, target) = line.split_once(' ').unwrap();
        let mut request = ureq::http::Request::builder()
            .method(method)
            .uri(format!("{}{target}", self.url))
            .header("Content-Type", "application/json");
        if let Some(host) = self.host {
            request = request.header("Host", host);
        }
        if let Some(user) = self.user {
            let pair = STANDARD.encode(format!("{user}:{}", password(user)));
            request = request.header("Authorization", format!("Basic {pair}"));
        }
        let config = ureq::Agent::config_builder()
            .http_status_as_error(false)
            .proxy(None);
        let agent = config
            .timeout_global(Some(self.timeout))
            .build()
            .new_agent();
        let no_response = |error: ureq::Error| json!({"message": error.to_string()});
        let mut response = agent
            .run(request.body(body.to_string()).unwrap())
            .map_err(no_response)?;
        let text = response.body_mut().read_to_string().map_err(no_response)?;
        let body = serde_json::from_str(&text).expect(&text);
        if response.status().is_success() {
            Ok(body)
        } else {
            Err(body)
        }
    }

    pub fn get(&self, target: &str) -> Result<Value, Value> {
        self.call(&format!("GET {target}"), &Value::Null)
    }

    pub fn try_register(&self, subject: &str, body: &Value) -> Result<i64, Value> {
        let registered = self.call(&format!("POST /subjects/{subject}/versions"), body)?;
        Ok(registered["id"].as_i64().unwrap())
    }

    /// Retries on the same errors as Confluent's clients.
    #[track_caller]
    pub fn register(&self, subject: &str, body: &Value) -> i64 {
        wait_for("a registration", || {
            self.try_register(subject, body)
                .inspect_err(|it| assert!(is_outage(it), "{it}"))
        })
    }
}

pub fn is_outage(error: &Value) -> bool {
    error["error_code"]
        .as_u64()
        .is_none_or(|it| it == 503 || it / 100 == 500)
}
