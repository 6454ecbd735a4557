//! The fault run's schema registry. A client for each broker registers and deletes schemas, while `_schemas` is compacted.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use serde_json::Value;

use super::workload::{Worker, Workers};
use crate::harness::registry::{Registry, is_outage, schema};
use crate::harness::{Cluster, wait_equal};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    Kept,
    /// A deletion was sent.
    Unknown,
    Deleted,
}

#[derive(Clone)]
pub struct Schemas {
    registries: Vec<Registry>,
    /// Each acknowledged id, with the name of its schema.
    ids: Arc<Mutex<HashMap<i64, (String, Fate)>>>,
}

impl Schemas {
    pub fn start(cluster: &Cluster, workers: &mut Workers) -> Self {
        let registries = cluster.brokers_up().map(|node| {
            let mut registry = node.registry();
            registry.timeout = Duration::from_secs(2);
            registry
        });
        let this = Self {
            registries: registries.collect(),
            ids: Arc::default(),
        };
        this.note(
            &workers.shared,
            this.registries[0].register("first", &schema("first")),
            "first",
        );
        cluster.run("topic alter _schemas -c segment.ms=1000 -c delete.retention.ms=20000 -c min.cleanable.dirty.ratio=0.01");
        for node in 0..this.registries.len() {
            let this = this.clone();
            workers.spawn(&format!("schemas-{node}"), move |it| this.work(it, node));
        }
        this
    }

    /// Begins each round at its own node, and moves on after a failure.
    fn work(&self, worker: &Worker, home: usize) {
        let (mut count, mut node) = (0, home);
        while worker.pace(100) {
            count += 1;
            let started = Instant::now();
            // Every fourth schema is one that the other clients register too.
            let is_shared = count % 4 == 0;
            let name = if is_shared {
                format!("shared-{count}")
            } else {
                format!("own-{home}-{count}")
            };
            match self.round(worker, node, &name, count % 4 == 1) {
                Ok(()) => {
                    worker.succeeded(started);
                    node = if count % 8 == 0 { home } else { node };
                }
                Err(error) if is_outage(&error) => node += 1,
                Err(error) => worker.failed(format!("{name}: {error}")),
            }
        }
    }

    fn round(&self, worker: &Worker, node: usize, name: &str, deletes: bool) -> Result<(), Value> {
        let registry = |step: usize| &self.registries[(node + step) % self.registries.len()];
        let id = registry(0).try_register(name, &schema(name))?;
        self.note(worker, id, name);
        // Another node must return the schema at once, or report that it is unavailable.
        match registry(1).get(&format!("/schemas/ids/{id}")) {
            Ok(found) if found["schema"] == schema(name)["schema"] => {}
            Err(error) if is_outage(&error) => {}
            other => worker.failed(format!("id {id} of {name} gives {other:?}")),
        }
        if deletes {
            self.ids
                .lock()
                .unwrap()
                .insert(id, (name.to_owned(), Fate::Unknown));
            for query in ["", "?permanent=true"] {
                registry(0).call(&format!("DELETE /subjects/{name}{query}"), &Value::Null)?;
            }
            self.ids
                .lock()
                .unwrap()
                .insert(id, (name.to_owned(), Fate::Deleted));
        }
        Ok(())
    }

    fn note(&self, worker: &Worker, id: i64, name: &str) {
        let mut ids = self.ids.lock().unwrap();
        let (first, _) = ids
            .entry(id)
            .or_insert_with(|| (name.to_owned(), Fate::Kept));
        if first != name {
            worker.failed(format!("id {id} was given to {first} and to {name}"));
        }
    }

    pub fn check(&self, clients: &Worker) {
        assert_eq!(clients.state().history.errors, [""; 0]);
        let ids = self.ids.lock().unwrap();
        for registry in &self.registries {
            let mut registry = registry.clone();
            registry.timeout = Duration::from_secs(60);
            // Only a node that has caught up says "not found".
            wait_equal("the error for id 0", Err(40403.into()), || {
                registry
                    .get("/schemas/ids/0")
                    .map_err(|mut it| it["error_code"].take())
            });
            let mut served = HashMap::new();
            while let page @ [_, ..] = &registry
                .get(&format!("/schemas?deleted=true&offset={}", served.len()))
                .unwrap()
                .as_array()
                .unwrap()[..]
            {
                for version in page {
                    let former =
                        served.insert(version["id"].as_i64().unwrap(), version["schema"].clone());
                    assert_eq!(former, None, "{version}");
                }
            }
            for (id, (name, fate)) in ids.iter() {
                let is_right = match served.get(id) {
                    Some(text) => *text == schema(name)["schema"] && *fate != Fate::Deleted,
                    None => *fate != Fate::Kept,
                };
                assert!(
                    is_right,
                    "id {id} of {name} is {fate:?}, and {registry:?} has {:?}",
                    served.get(id)
                );
            }
        }
        eprintln!("checked {} schema ids", ids.len());
    }
}
