//! A node refuses an endless response of another server.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

use crate::harness::wait_until;
use crate::http::Http;
use crate::support::Settings;

#[test]
fn endless_responses_of_the_object_store_and_an_external_registry_are_refused() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map_while(Result::ok) {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            lines.take_while(|it| !it.is_empty()).for_each(drop);
            let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n");
            let piece = vec![b' '; 64 << 10];
            // The end only keeps a failing test from exhausting the memory.
            let _ = (0..2048).try_for_each(|_| stream.write_all(&piece));
        }
    });
    let config = format!(
        "ringmain.memory.bytes = 536870912
        ringmain.console.schema.registry.url = '{url}'
        ringmain.tier.url = 's3://bucket/prefix'
        ringmain.tier.s3.endpoint = '{url}'
        ringmain.tier.s3.access.key.id = 'id'
        ringmain.tier.s3.secret.access.key = 'key'"
    );
    let broker = Settings::default().config(&config).start();
    wait_until("the first listing is refused", || {
        broker
            .stderr()
            .contains("exceeds the limit of 16777216 bytes")
    });
    let refused = Http::of_broker(&broker).get("/v1/subjects").error(502);
    assert!(refused.to_string().contains("4194304"), "{refused}");
}
