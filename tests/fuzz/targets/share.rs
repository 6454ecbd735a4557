//! Input: a byte that selects ShareFetch or ShareAcknowledge and a request of version 1 or 2 or a response, and the
//! body. What our decoders accept must survive a round trip through our encoders.
#![no_main]

use kafka_protocol::messages::{ApiKey, ShareAcknowledgeRequest, ShareFetchRequest};
use ringmain_fuzz::requests::populated;
use ringmain_protocol::fuzzing::{check_share_request, check_share_response};

ringmain_fuzz::target!(check, seeds);

fn check(input: &[u8]) -> bool {
    let [kind, body @ ..] = input else {
        return false;
    };
    let api = [ApiKey::ShareFetch, ApiKey::ShareAcknowledge][usize::from(kind % 2)];
    match kind / 2 % 3 {
        0 => check_share_request(api, 1, body),
        1 => check_share_request(api, 2, body),
        _ => check_share_response(api, body),
    }
}

fn seeds() -> Vec<Vec<u8>> {
    // One topic with one partition, which has one byte of records and one acquired range.
    let start = [&[0; 11][..], &[2], &[0; 16], &[2], &[0; 4]].concat();
    vec![
        [vec![0], populated::<ShareFetchRequest>(1)].concat(),
        [vec![1], populated::<ShareAcknowledgeRequest>(1)].concat(),
        [&[4][..], &start, &[0; 15], &[2, 7, 2], &[0; 21], &[1, 0]].concat(),
        [&[5][..], &start, &[0; 14], &[1, 0]].concat(),
    ]
}
