//! The kinds of declarations that can have options, and where a descriptor holds those.

use crate::protobuf::known::TYPES;
use crate::protobuf::types::Id;

pub(super) struct OptionSite {
    /// The descriptor's field that holds the options.
    pub number: i32,
    message: &'static str,
    /// The standard options that Confluent reads, in the order in which it prints them.
    pub confluent_order: &'static [i32],
}

impl OptionSite {
    /// The type of the options.
    pub fn message(&self) -> Id {
        let id = TYPES.find_message(self.message);
        id.expect("descriptor.proto is known")
    }
}

const fn site(number: i32, message: &'static str, confluent_order: &'static [i32]) -> OptionSite {
    OptionSite {
        number,
        message,
        confluent_order,
    }
}

pub(super) const FILE: OptionSite = site(
    8,
    "google.protobuf.FileOptions",
    &[
        1, 8, 10, 20, 27, 9, 11, 16, 17, 18, 23, 31, 36, 37, 39, 40, 41, 44, 45, 50,
    ],
);
pub(super) const MESSAGE: OptionSite = site(7, "google.protobuf.MessageOptions", &[2, 3, 7, 12]);
pub(super) const FIELD: OptionSite = site(
    8,
    "google.protobuf.FieldOptions",
    &[1, 2, 6, 3, 16, 17, 19, 20, 21, 22],
);
pub(super) const ONEOF: OptionSite = site(2, "google.protobuf.OneofOptions", &[1]);
pub(super) const RANGE: OptionSite = site(3, "google.protobuf.ExtensionRangeOptions", &[2, 50, 3]);
pub(super) const ENUM: OptionSite = site(3, "google.protobuf.EnumOptions", &[2, 3, 7]);
pub(super) const CONSTANT: OptionSite = site(3, "google.protobuf.EnumValueOptions", &[1, 3, 2, 4]);
pub(super) const SERVICE: OptionSite = site(3, "google.protobuf.ServiceOptions", &[33, 34]);
pub(super) const METHOD: OptionSite = site(4, "google.protobuf.MethodOptions", &[33, 34, 35]);
