//! `FileDescriptorProto`, which the Python, Go and .NET clients send and ask for instead of text.
//!
//! The field numbers in this folder are those of `google/protobuf/descriptor.proto` in [`super::known`].

mod fields;
mod option_reader;
mod option_writer;
mod reader;
mod sites;
mod writer;

pub(super) use reader::read;
pub(super) use writer::write;

const TYPE_GROUP: i32 = 10;
