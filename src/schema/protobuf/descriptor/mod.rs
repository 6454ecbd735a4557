//! `FileDescriptorProto`, which the Python, Go and .NET clients send and ask for instead of text.
//!
//! The field numbers in this folder are those of `google/protobuf/descriptor.proto` in [`super::known`].

mod fields;
mod options;
mod reader;
mod writer;

pub(super) use reader::read;
pub(super) use writer::write;
