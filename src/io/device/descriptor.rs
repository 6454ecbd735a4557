//! The open files of a device. When the device fails they are closed, so that the disk can be unmounted, even if they
//! are still held, for example by the response to a client that does not read.
#![allow(unsafe_code)]

use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::sync::{Arc, Mutex, Weak};

use rustix::fs::{Mode, OFlags};
use slab::Slab;

use super::Device;
use ringmain_base::sync::lock;

/// Locked to open and to close a file.
#[derive(Debug, Default)]
pub(super) struct OpenDescriptors(Mutex<Slab<Weak<Descriptor>>>);

impl OpenDescriptors {
    /// Returns a job that redirects each descriptor to something that can be neither read nor written. The descriptor
    /// numbers stay allocated. The job may hang if the device does.
    pub fn revoke(&self) -> impl FnOnce() + Send + use<> {
        let open: Vec<_> = lock(&self.0).iter().map(|(_, it)| it.clone()).collect();
        move || {
            let Ok(nothing) = rustix::fs::open("/", OFlags::PATH | OFlags::CLOEXEC, Mode::empty())
            else {
                return;
            };
            for descriptor in open.iter().filter_map(Weak::upgrade) {
                let number = descriptor.as_fd().as_raw_fd();
                // SAFETY: both descriptors are ours and open, and the replacement is atomic.
                unsafe { libc::dup3(nothing.as_raw_fd(), number, libc::O_CLOEXEC) };
            }
        }
    }
}

/// An open file, and the device that it is on.
#[derive(Debug)]
pub(crate) struct Descriptor {
    /// `None` only while it is dropped.
    descriptor: Option<OwnedFd>,
    pub device: Option<Arc<Device>>,
    /// The key in the device's [`OpenDescriptors`].
    key: Option<usize>,
}

impl Descriptor {
    pub fn new(descriptor: OwnedFd, device: Option<Arc<Device>>) -> Arc<Self> {
        Arc::new_cyclic(|this| Self {
            descriptor: Some(descriptor),
            key: device
                .as_ref()
                .map(|it| lock(&it.descriptors.0).insert(this.clone())),
            device,
        })
    }
}

impl AsFd for Descriptor {
    fn as_fd(&self) -> BorrowedFd<'_> {
        let descriptor = self.descriptor.as_ref();
        descriptor.expect("it is open until it is dropped").as_fd()
    }
}

impl Drop for Descriptor {
    fn drop(&mut self) {
        if let (Some(device), Some(key), Some(descriptor)) =
            (&self.device, self.key, self.descriptor.take())
        {
            lock(&device.descriptors.0).remove(key);
            device.close(descriptor);
        }
    }
}
