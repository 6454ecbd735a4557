//! HTTP requests and stored schemas stay within the node's memory.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::thread;

use serde_json::{Value, json};

use super::{SINGLE, code, start};
use crate::harness::registry::{REGISTRY_PORT, schema};
use crate::harness::{Cluster, TIMEOUT};

const MIB: u64 = 1 << 20;

fn small_node(memory_bytes: u64) -> Cluster {
    let mut cluster = Cluster::configure(1, None, SINGLE);
    cluster[1].set("ringmain.memory.bytes", &memory_bytes.to_string());
    cluster[1].unset("ringmain.commit.log.bytes");
    start(cluster)
}

/// Returns a schema of 0.9 MB that is cheap to parse.
fn long_schema(number: usize) -> Value {
    schema(&format!("{number:09}").repeat(100_000))
}

/// Returns a schema of 0.9 MB that takes 30 times as much memory when parsed.
fn wide_schema(number: usize) -> Value {
    let fields = (0..30_000).map(|it| json!({"name": format!("f{it}"), "type": "int"}));
    let name = format!("R{number}");
    let schema = json!({"type": "record", "name": name, "fields": Vec::from_iter(fields)});
    json!({"schema": schema.to_string()})
}

#[test]
#[ignore = "long"]
fn many_large_registrations_at_once_wait_or_are_refused() {
    let cluster = small_node(256 * MIB);
    let registry = &cluster[1].registry();
    let results: Vec<_> = thread::scope(|scope| {
        let register = |number| {
            let body = if number % 4 == 0 {
                wide_schema(number)
            } else {
                long_schema(number)
            };
            scope.spawn(move || registry.try_register(&format!("s{number}"), &body))
        };
        let threads: Vec<_> = (0..120).map(register).collect();
        threads.into_iter().map(|it| it.join().unwrap()).collect()
    });
    assert!(results.iter().any(Result::is_ok));
    for refusal in results.into_iter().filter_map(Result::err) {
        assert!(
            [json!(503), json!(42205)].contains(&refusal["error_code"]),
            "{refusal}"
        );
    }
    let peak = cluster[1].peak_memory_bytes();
    assert!(peak < 224 * MIB, "{} MiB", peak / MIB);
}

#[test]
#[ignore = "gate, release"]
fn what_can_never_fit_is_refused_and_deletions_free_memory() {
    let cluster = small_node(176 * MIB);
    let registry = cluster[1].registry();
    let nested = json!({"type": "int", "lists": vec![[0]; 225_000]});
    let refusal = registry.try_register("nested", &json!({"schema": nested.to_string()}));
    assert_eq!(code(refusal), 413);
    let register = |number| registry.try_register(&format!("s{number}"), &long_schema(number));
    registry.register("first", &schema("first"));
    let full = (0..100).find(|it| register(*it).is_err()).unwrap();
    assert!((40..52).contains(&full), "{full}");
    assert_eq!(code(register(full)), 42205);
    assert_eq!(register(0), Ok(2));
    for line in ["DELETE /subjects/s0", "DELETE /subjects/s0?permanent=true"] {
        registry.call(line, &Value::Null).unwrap();
    }
    assert_eq!(register(full), Ok(full as i64 + 2));
}

#[test]
#[ignore = "gate, release"]
fn clients_that_read_slowly_give_way() {
    let cluster = small_node(176 * MIB);
    let registry = cluster[1].registry();
    for number in 0..10 {
        registry.register(&format!("s{number}"), &long_schema(number));
    }
    // Together their responses exceed the node's memory.
    let mut readers: Vec<_> = (0..30)
        .map(|_| {
            let mut stream = TcpStream::connect(cluster[1].address(REGISTRY_PORT)).unwrap();
            stream.set_read_timeout(Some(TIMEOUT)).unwrap();
            (stream.write_all(b"GET /schemas HTTP/1.1\r\nHost: localhost\r\n\r\n")).unwrap();
            stream
        })
        .collect();
    for reader in &mut readers {
        let mut status = [0; 12];
        reader.read_exact(&mut status).unwrap();
        assert!(
            [b"HTTP/1.1 200", b"HTTP/1.1 503"].contains(&&status),
            "{status:?}"
        );
    }
    assert_eq!(registry.register("later", &long_schema(10)), 11);
    assert_eq!(cluster[1].get("/metrics").0, 200);
    let peak = cluster[1].peak_memory_bytes();
    assert!(peak < 176 * MIB, "{} MiB", peak / MIB);
}
