//! Input: pieces, each a request or a record of `_schemas`. A line feed ends the request's target or the record's key.
#![no_main]

use ringmain_fuzz::{piece, pieces};
use ringmain_registry::api::Request;
use ringmain_registry::fuzzing::Machine;

ringmain_fuzz::target!(check, seeds);

const METHODS: [&str; 4] = ["GET", "POST", "PUT", "DELETE"];
const RECORD: u8 = 4;

fn check(input: &[u8]) -> bool {
    let (mut machine, mut is_accepted) = (Machine::default(), true);
    for (tag, body) in pieces(input) {
        let text = String::from_utf8_lossy(body);
        let (head, rest) = text.split_once('\n').unwrap_or((&text, ""));
        is_accepted &= match METHODS.get(usize::from(tag % 5)) {
            Some(method) => machine.request(&Request::new(method, head, rest)),
            None => machine.replay(head.as_bytes(), Some(rest.as_bytes())),
        };
    }
    is_accepted
}

fn seeds() -> Vec<Vec<u8>> {
    let all = |steps: &[(u8, &str)]| steps.iter().flat_map(|it| piece(it.0, it.1.as_bytes())).collect();
    let register = (1, "/subjects/s/versions?normalize=true\n{\"schema\":\"\\\"int\\\"\",\"metadata\":{\"properties\":{\"a\":\"b\"}}}");
    vec![
        all(&[
            register,
            (0, "/schemas/ids/1?subject=s&format=resolved"),
            (0, "/schemas?latestOnly=true&aliases=true&offset=0&limit=2"),
            (0, "/subjects/s/versions/1/referencedby"),
            (3, "/subjects/s/versions/1"),
            (3, "/subjects/s?permanent=true"),
        ]),
        all(&[
            (2, "/contexts/.c/mode?force=true\n{\"mode\":\"IMPORT\"}"),
            (1, "/subjects/:.c:s/versions\n{\"id\":7,\"version\":2,\"schemaType\":\"JSON\",\"schema\":\"{}\"}"),
            (2, "/config/a\n{\"alias\":\":.c:s\",\"compatibility\":\"FULL\",\"defaultRuleSet\":{\"domainRules\":[{\"name\":\"r\",\"type\":\"CEL\"}]}}"),
            (1, "/compatibility/subjects/a/versions?verbose=true\n{\"schema\":\"\\\"int\\\"\",\"references\":[{\"name\":\"n\",\"subject\":\"s\",\"version\":-1}]}"),
        ]),
        all(&[
            (RECORD, "{\"keytype\":\"SCHEMA\",\"subject\":\"s\",\"version\":1,\"seq\":0}\n{\"id\":3,\"schema\":\"\\\"long\\\"\",\"deleted\":false}"),
            (RECORD, "{\"subject\":\"s\",\"keytype\":\"DELETE_SUBJECT\"}\n{\"version\":1}"),
            (RECORD, "{\"keytype\":\"CLEAR_SUBJECT\"}\n{}"),
            (RECORD, "{\"keytype\":\"NOOP\",\"context\":\".\",\"retiredId\":9}\n{}"),
            register,
        ]),
    ]
}
