//! Reads the gauges and sums of OpenTelemetry's `MetricsData`, version 1. These fields are used:
//!
//! ```text
//! MetricsData      1 ResourceMetrics*
//! ResourceMetrics  1 Resource { 1 KeyValue* }, 2 ScopeMetrics* { 2 Metric* }
//! Metric           1 name, 5 Gauge { 1 NumberDataPoint* }, 7 Sum { 1 NumberDataPoint*, 2 temporality, 3 is_monotonic }
//! NumberDataPoint  4 double, 6 sfixed64, 7 KeyValue*, 8 flags
//! KeyValue         1 key, 2 AnyValue { 1 string, 2 bool, 3 int64, 4 double }
//! ```
//!
//! The depth is fixed and no byte is read more than twice at each level, so the work is linear in the size.

use ringmain_observability::client_metrics::series::{ATTRIBUTES_MAX, Kind, Point, Push};
use ringmain_schema::SchemaError;
use ringmain_schema::protobuf_wire::{Reader, WireType};

const GAUGE: i32 = 5;
const SUM: i32 = 7;
/// Histogram, exponential histogram and summary.
const UNSUPPORTED: [i32; 3] = [9, 10, 11];
const DELTA_TEMPORALITY: u64 = 1;
const NO_RECORDED_VALUE: u64 = 1;

type Decoded<T = ()> = Result<T, SchemaError>;

pub(super) fn decode(data: &[u8], push: &mut Push<'_>) -> Decoded {
    for_each(data, 1, |resource_metrics| {
        for_each(resource_metrics, 1, |resource| {
            for_each(resource, 1, |attribute| {
                let (name, value) = key_value(attribute)?;
                push.add_resource_attribute(&name, &value);
                Ok(())
            })
        })?;
        for_each(resource_metrics, 2, |scope| {
            for_each(scope, 2, |it| metric(it, push))
        })
    })
}

/// Visits the message's length-delimited fields of one number.
fn for_each(message: &[u8], number: i32, mut visit: impl FnMut(&[u8]) -> Decoded) -> Decoded {
    let mut reader = Reader(message);
    while let Some(field) = reader.field()? {
        if (field.number, field.wire_type) == (number, WireType::Bytes) {
            visit(field.raw.bytes)?;
        }
    }
    Ok(())
}

fn metric(message: &[u8], push: &mut Push<'_>) -> Decoded {
    let (mut reader, mut name, mut data) = (Reader(message), &[][..], (GAUGE, &[][..]));
    while let Some(field) = reader.field()? {
        match (field.number, field.wire_type) {
            (1, WireType::Bytes) => name = field.raw.bytes,
            (number, WireType::Bytes)
                if [GAUGE, SUM].contains(&number) || UNSUPPORTED.contains(&number) =>
            {
                data = (number, field.raw.bytes);
            }
            _ => {}
        }
    }
    let kind = match data {
        (GAUGE, _) => Some(Kind::Gauge),
        (SUM, sum) => Some(kind_of_sum(sum)?),
        _ => None,
    };
    let name = String::from_utf8_lossy(name);
    for_each(data.1, 1, |point| match kind {
        Some(kind) => data_point(point, &name, kind, push),
        None => {
            push.dropped.unsupported += 1;
            Ok(())
        }
    })
}

fn kind_of_sum(message: &[u8]) -> Decoded<Kind> {
    let (mut reader, mut is_delta, mut is_monotonic) = (Reader(message), false, false);
    while let Some(field) = reader.field()? {
        match (field.number, field.wire_type) {
            (2, WireType::Varint) => is_delta = field.raw.bits == DELTA_TEMPORALITY,
            (3, WireType::Varint) => is_monotonic = field.raw.bits != 0,
            _ => {}
        }
    }
    Ok(Kind::Sum {
        is_monotonic,
        is_delta,
    })
}

fn data_point(message: &[u8], name: &str, kind: Kind, push: &mut Push<'_>) -> Decoded {
    let (mut reader, mut attributes) = (Reader(message), Vec::new());
    let (mut value, mut flags) = (None, 0);
    while let Some(field) = reader.field()? {
        match (field.number, field.wire_type) {
            (4, WireType::Fixed64) => value = Some(f64::from_bits(field.raw.bits)),
            (6, WireType::Fixed64) => value = Some(field.raw.bits.cast_signed() as f64),
            // One attribute over the limit is enough for the point to be dropped.
            (7, WireType::Bytes) if attributes.len() <= ATTRIBUTES_MAX => {
                attributes.push(key_value(field.raw.bytes)?);
            }
            (8, WireType::Varint) => flags = field.raw.bits,
            _ => {}
        }
    }
    if let Some(value) = value.filter(|_| flags & NO_RECORDED_VALUE == 0) {
        push.add(&Point {
            name,
            kind,
            attributes: &attributes,
            value,
        });
    }
    Ok(())
}

/// The value is empty if it is a list, a map or bytes.
fn key_value(message: &[u8]) -> Decoded<(String, String)> {
    let (mut reader, mut key, mut value) = (Reader(message), &[][..], None);
    while let Some(field) = reader.field()? {
        match (field.number, field.wire_type) {
            (1, WireType::Bytes) => key = field.raw.bytes,
            (2, WireType::Bytes) => value = Reader(field.raw.bytes).field()?,
            _ => {}
        }
    }
    let value = match value.map(|it| (it.number, it.wire_type, it.raw)) {
        Some((1, WireType::Bytes, raw)) => String::from_utf8_lossy(raw.bytes).into_owned(),
        Some((2, WireType::Varint, raw)) => (raw.bits != 0).to_string(),
        Some((3, WireType::Varint, raw)) => raw.bits.cast_signed().to_string(),
        Some((4, WireType::Fixed64, raw)) => format!("{:?}", f64::from_bits(raw.bits)),
        _ => String::new(),
    };
    Ok((String::from_utf8_lossy(key).into_owned(), value))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use ringmain_observability::client_metrics::Client;
    use ringmain_observability::client_metrics::series::Dropped;
    use ringmain_observability::client_metrics::subscriptions::Subscriptions;
    use ringmain_schema::protobuf_wire::Writer;

    use super::*;

    /// Decodes for a client without a subscription, so that every value counts as unrequested.
    fn dropped(data: &[u8]) -> Decoded<Dropped> {
        let client = Client {
            instance_id: String::new(),
            client_id: String::new(),
            principal: String::new(),
            address: ([127, 0, 0, 1], 1).into(),
            software_name: String::new(),
            software_version: String::new(),
        };
        let subscriptions = Subscriptions::default();
        let assignment = subscriptions.assign(&client);
        let mut push = Push::new(&assignment);
        decode(data, &mut push).map(|()| push.dropped)
    }

    fn within(numbers: &[i32], inner: &[u8]) -> Vec<u8> {
        numbers.iter().rfold(inner.to_vec(), |inner, number| {
            let mut writer = Writer::default();
            writer.bytes(*number, &inner);
            writer.0
        })
    }

    /// Builds a metric with one point, and with its name as the last field.
    fn data(kind: i32, more_of_point: &[u8]) -> Vec<u8> {
        let point = [&[4 << 3 | 1][..], &1_f64.to_le_bytes(), more_of_point].concat();
        within(
            &[1, 2, 2],
            &[within(&[kind, 1], &point), within(&[1], b"name")].concat(),
        )
    }

    #[test]
    fn only_recorded_values_of_gauges_and_sums_are_taken() {
        let attribute = within(&[7, 1], b"key");
        for (data, expected) in [
            (data(GAUGE, &[]), (1, 0)),
            (data(SUM, &attribute.repeat(ATTRIBUTES_MAX)), (1, 0)),
            (data(SUM, &attribute.repeat(100_000)), (0, 1)),
            (data(GAUGE, &[8 << 3, 1]), (0, 0)),
            (data(9, &[]), (0, 1)),
            (data(99, &[]), (0, 0)),
        ] {
            let dropped = dropped(&data).unwrap();
            assert_eq!((dropped.unrequested, dropped.unsupported), expected);
        }
    }

    #[test]
    fn a_message_that_is_cut_or_claims_too_much_is_refused() {
        let whole = data(GAUGE, &[]);
        assert!((1..whole.len()).all(|length| dropped(&whole[..length]).is_err()));
        assert!(dropped(&[&[0x0a][..], &[0xff; 9], &[1]].concat()).is_err());
    }

    #[test]
    fn nesting_takes_no_stack() {
        let (open_group, close_group) = ([0x7b; 100_000], [0x7c; 100_000]);
        assert!(dropped(&data(GAUGE, &[open_group, close_group].concat())).is_ok());
        let lists = within(&[5, 1].repeat(2000), &[]);
        assert!(dropped(&data(GAUGE, &within(&[7, 2], &lists))).is_ok());
    }

    proptest! {
        #[test]
        fn no_bytes_cause_a_panic(depth in 0..=7_usize, bytes in prop::collection::vec(0..0x48_u8, 0..40)) {
            let _ = dropped(&within(&[1, 2, 2, SUM, 1, 7, 2][..depth], &bytes));
        }
    }
}
