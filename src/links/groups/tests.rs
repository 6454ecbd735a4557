use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use bytes::Bytes;
use kafka_protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use kafka_protocol::messages::{ApiKey, OffsetFetchRequest, OffsetFetchResponse, RequestHeader};
use kafka_protocol::protocol::{Decodable, Encodable};

use super::fetch_offsets;
use crate::source::{Access, Source};
use ringmain_client::groups::GroupListing;
use ringmain_cluster::links::LinkSpec;

/// A mock broker that returns each group's name as its error code. The response for more than `groups_max` groups is
/// too large.
fn serve(mut stream: TcpStream, version: u8, groups_max: usize) {
    let mut length = [0; 4];
    while stream.read_exact(&mut length).is_ok() {
        let mut frame = vec![0_u8; u32::from_be_bytes(length) as usize];
        stream.read_exact(&mut frame).unwrap();
        let mut frame = Bytes::from(frame);
        let header = RequestHeader::decode(&mut frame, 2).unwrap();
        let mut reply = header.correlation_id.to_be_bytes().to_vec();
        if header.request_api_key == ApiKey::ApiVersions as i16 {
            // No error; OffsetFetch 0 to `version`.
            reply.extend_from_slice(&[0, 0, 2, 0, 9, 0, 0, 0, version, 0, 0, 0, 0, 0, 0]);
        } else {
            let request = OffsetFetchRequest::decode(&mut frame, version.into()).unwrap();
            if request.groups.len() > groups_max {
                stream.write_all(&i32::MAX.to_be_bytes()).unwrap();
                return;
            }
            let groups = request.groups.into_iter().rev().map(|it| {
                OffsetFetchResponseGroup::default()
                    .with_error_code(it.group_id.as_str().parse().unwrap())
                    .with_group_id(it.group_id)
            });
            let response = OffsetFetchResponse::default()
                .with_error_code(request.group_id.as_str().parse().unwrap_or(0))
                .with_groups(groups.collect());
            reply.push(0); // tagged fields
            response.encode(&mut reply, version.into()).unwrap();
        }
        stream
            .write_all(&(reply.len() as u32).to_be_bytes())
            .unwrap();
        stream.write_all(&reply).unwrap();
    }
}

#[test]
fn each_group_gets_its_own_result_from_an_old_broker_and_from_split_requests() {
    let groups = [0_i16, 1, 2, 3, 4].map(|it| GroupListing {
        name: it.to_string(),
        state: None,
        kind: None,
    });
    for row in [
        (7_u8, 0_usize, 1_usize, 5_i16),
        (8, 5, 1, 5),
        (8, 2, 2, 5),
        (8, 0, 3, 0),
    ] {
        let (version, groups_max, connections, answered) = row;
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let spec = LinkSpec {
            source: listener.local_addr().unwrap().to_string(),
            ..LinkSpec::default()
        };
        let server = std::thread::spawn(move || {
            for stream in listener.incoming().take(connections) {
                serve(stream.unwrap(), version, groups_max);
            }
        });
        let mut source = Source::new(Access::new(&spec, None).unwrap());
        let mut found: Vec<(String, i16)> = Vec::new();
        let result = fetch_offsets(
            &mut source,
            &spec.source,
            &groups,
            true,
            &mut |group, committed| {
                found.push((group.name.clone(), committed.err().unwrap_or(0)));
            },
        );
        assert_eq!(result.is_ok(), answered > 0, "{row:?}: {result:?}");
        assert_eq!(
            found,
            Vec::from_iter((0..answered).map(|it| (it.to_string(), it))),
            "{row:?}"
        );
        drop(source);
        server.join().unwrap();
    }
}
