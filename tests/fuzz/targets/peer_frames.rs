//! Input: one piece, whose tag selects a message type of inter-broker connections or the controller's. The body is a
//! postcard message, or with `RAW` the bytes on the wire. A second piece is the batches after the message.
#![no_main]

use ringmain_engine::shard::fuzzing::CODECS;
use ringmain_fuzz::metadata::{entries, image_of};
use ringmain_fuzz::{RAW, framed, piece, pieces};
use ringmain_io::sim_disk::SimRandom;
use ringmain_control::{fuzzing as node_fuzzing};

ringmain_fuzz::target!(check, seeds);

const PREAMBLE: &[u8] = b"RMQUORUM\0\x04\0\x04";
/// The first tag after those of `CODECS`.
const CONTROLLER: u8 = CODECS.len() as u8;
/// A message's length and CRC.
const HEADER_BYTES: usize = 8;

fn reencode(kind: u8, wire: &[u8]) -> Option<Vec<u8>> {
    match CODECS.get(usize::from(kind)) {
        Some(codec) => codec(wire.to_vec().into()),
        None => node_fuzzing::reencode(wire),
    }
}

fn preamble(kind: u8) -> &'static [u8] {
    if kind == CONTROLLER { PREAMBLE } else { &[] }
}

fn check(input: &[u8]) -> bool {
    let mut pieces = pieces(input);
    let Some((tag, body)) = pieces.next() else {
        return false;
    };
    let kind = (tag & !RAW) % (CONTROLLER + 1);
    let batches = pieces.next().map_or(&[][..], |(_, batches)| batches);
    let wire = match tag & RAW {
        0 => [preamble(kind), &framed(body), batches].concat(),
        _ => body.to_vec(),
    };
    let Some(encoded) = reencode(kind, &wire) else {
        return false;
    };
    assert!(tag & RAW != 0 || kind == CONTROLLER || encoded.ends_with(batches));
    assert_eq!(reencode(kind, &encoded).as_ref(), Some(&encoded));
    true
}

/// Short runs of small numbers are often valid postcard, so new variants get seeds without being listed here.
fn seeds() -> Vec<Vec<u8>> {
    let mut random = SimRandom::new(1);
    let mut wires = std::collections::BTreeMap::new();
    for kind in 0..=CONTROLLER {
        for _ in 0..5_000 {
            let mut byte = || {
                let bound = if random.percent(80) { 2 } else { 12 };
                random.below(bound) as u8
            };
            let message: Vec<u8> = (0..200).map(|_| byte()).collect();
            if let Some(wire) = reencode(kind, &[preamble(kind), &framed(&message)].concat()) {
                wires.insert((kind, wire.len()), wire);
            }
        }
        assert!(wires.keys().any(|(found, _)| *found == kind), "type {kind}");
    }
    let raft = node_fuzzing::raft_streams(image_of(&entries()[..12]));
    let wires = wires.into_iter().map(|((kind, _), wire)| (kind, wire));
    let mut seeds = Vec::new();
    for (kind, wire) in wires.chain(raft.into_iter().map(|it| (CONTROLLER, it))) {
        let message = &wire[preamble(kind).len() + HEADER_BYTES..];
        seeds.push([piece(kind, message), piece(0, b"batch")].concat());
        seeds.push(piece(kind | RAW, &wire));
    }
    seeds
}
