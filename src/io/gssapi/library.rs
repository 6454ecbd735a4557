//! The C interface of MIT Kerberos: GSSAPI (RFC 2744), and the few functions of `libkrb5` that it lacks.

use std::ffi::{CStr, c_char, c_int, c_void};
use std::sync::OnceLock;

use super::GssError;

const NAME: &CStr = c"libgssapi_krb5.so.2";

/// A name, credential, context, cache or principal of the library.
pub(super) type Handle = *mut c_void;

#[repr(C)]
pub(super) struct Buffer {
    pub length: usize,
    pub value: *mut c_void,
}

#[repr(C)]
pub(super) struct Oid {
    pub length: u32,
    pub elements: *const u8,
}

#[repr(C)]
pub(super) struct OidSet {
    pub count: usize,
    pub elements: *const Oid,
}

#[repr(C)]
pub(super) struct StoreEntry {
    pub key: *const c_char,
    pub value: *const c_char,
}

#[repr(C)]
pub(super) struct Store {
    pub count: u32,
    pub elements: *const StoreEntry,
}

/// Opaque storage for a `krb5_creds`, which has 120 bytes.
#[repr(C)]
#[derive(Default)]
pub(super) struct Ticket([u64; 32]);

macro_rules! functions {
    ($($name:ident($($argument:ty),*) $(-> $result:ty)?;)*) => {
        pub(super) struct Library {
            $(pub $name: unsafe extern "C" fn($($argument),*) $(-> $result)?,)*
        }

        impl Library {
            fn of(handle: Handle) -> Result<Self, String> {
                Ok(Self {$(
                    $name: {
                        let name = concat!(stringify!($name), "\0");
                        // SAFETY: the handle is an open library, and the name ends with a NUL.
                        let address = checked(unsafe { libc::dlsym(handle, name.as_ptr().cast()) })?;
                        // SAFETY: the signatures below are those of the library's headers.
                        unsafe {
                            std::mem::transmute::<Handle, unsafe extern "C" fn($($argument),*) $(-> $result)?>(address)
                        }
                    },
                )*})
            }
        }
    };
}

functions! {
    gss_accept_sec_context(*mut u32, *mut Handle, Handle, *const Buffer, Handle, *mut Handle, *mut *const Oid,
        *mut Buffer, *mut u32, *mut u32, *mut Handle) -> u32;
    gss_acquire_cred_from(*mut u32, Handle, u32, *const OidSet, c_int, *const Store, *mut Handle, *mut Handle,
        *mut u32) -> u32;
    gss_canonicalize_name(*mut u32, Handle, *const Oid, *mut Handle) -> u32;
    gss_delete_sec_context(*mut u32, *mut Handle, *mut Buffer) -> u32;
    gss_display_name(*mut u32, Handle, *mut Buffer, *mut *const Oid) -> u32;
    gss_display_status(*mut u32, u32, c_int, *const Oid, *mut u32, *mut Buffer) -> u32;
    gss_import_name(*mut u32, *const Buffer, *const Oid, *mut Handle) -> u32;
    gss_init_sec_context(*mut u32, Handle, *mut Handle, Handle, *const Oid, u32, u32, Handle, *const Buffer,
        *mut *const Oid, *mut Buffer, *mut u32, *mut u32) -> u32;
    gss_release_buffer(*mut u32, *mut Buffer) -> u32;
    gss_release_cred(*mut u32, *mut Handle) -> u32;
    gss_release_name(*mut u32, *mut Handle) -> u32;
    gss_unwrap(*mut u32, Handle, *const Buffer, *mut Buffer, *mut c_int, *mut u32) -> u32;
    gss_wrap(*mut u32, Handle, c_int, u32, *const Buffer, *mut c_int, *mut Buffer) -> u32;
    krb5_cc_cache_match(Handle, Handle, *mut Handle) -> i32;
    krb5_cc_close(Handle, Handle) -> i32;
    krb5_cc_default(Handle, *mut Handle) -> i32;
    krb5_cc_destroy(Handle, Handle) -> i32;
    krb5_cc_get_principal(Handle, Handle, *mut Handle) -> i32;
    krb5_cc_initialize(Handle, Handle, Handle) -> i32;
    krb5_cc_move(Handle, Handle, Handle) -> i32;
    krb5_cc_resolve(Handle, *const c_char, *mut Handle) -> i32;
    krb5_cc_store_cred(Handle, Handle, *mut Ticket) -> i32;
    krb5_free_context(Handle);
    krb5_free_cred_contents(Handle, *mut Ticket);
    krb5_free_default_realm(Handle, *mut c_char);
    krb5_free_error_message(Handle, *const c_char);
    krb5_free_principal(Handle, Handle);
    krb5_get_default_realm(Handle, *mut *mut c_char) -> i32;
    krb5_get_error_message(Handle, i32) -> *const c_char;
    krb5_get_renewed_creds(Handle, *mut Ticket, Handle, Handle, *const c_char) -> i32;
    krb5_init_context(*mut Handle) -> i32;
    krb5_parse_name(Handle, *const c_char, *mut Handle) -> i32;
}

impl Library {
    /// Loads the library on the first call, for the life of the process. After a failure, the next call tries again.
    pub fn get() -> Result<&'static Self, GssError> {
        static LOADED: OnceLock<Library> = OnceLock::new();
        if let Some(library) = LOADED.get() {
            return Ok(library);
        }
        // SAFETY: the library's initializers have no preconditions.
        let handle = unsafe { libc::dlopen(NAME.as_ptr(), libc::RTLD_NOW | libc::RTLD_LOCAL) };
        let library = checked(handle).and_then(Self::of).map_err(|reason| {
            GssError::other(format!(
                "the GSSAPI library of MIT Kerberos cannot be loaded ({reason}); install the package \
                 libgssapi-krb5-2 (Debian, Ubuntu) or krb5-libs (Red Hat), version 1.18 or later"
            ))
        })?;
        Ok(LOADED.get_or_init(|| {
            skip_destructors_at_exit();
            library
        }))
    }
}

/// The library's destructors destroy its mutexes, and it aborts the process if another thread takes one afterwards.
/// Such a thread may be waiting for the KDC, so it cannot be joined. Exit handlers run before those destructors, and
/// after Rust has flushed stdout; this one ends the process there.
fn skip_destructors_at_exit() {
    unsafe extern "C" {
        /// glibc's `atexit` with the exit status.
        fn on_exit(handler: extern "C" fn(c_int, *mut c_void), argument: *mut c_void) -> c_int;
    }
    extern "C" fn end_process(status: c_int, _: *mut c_void) {
        // SAFETY: it has no preconditions.
        unsafe { libc::_exit(status) }
    }
    // SAFETY: the handler is static, and ignores its argument.
    unsafe { on_exit(end_process, std::ptr::null_mut()) };
}

/// Checks the result of `dlopen` or `dlsym`.
fn checked(address: Handle) -> Result<Handle, String> {
    match address.is_null() {
        // SAFETY: `dlerror` returns null, or a string that lasts until this thread's next call.
        true => Err(unsafe { text_of(libc::dlerror()) }),
        false => Ok(address),
    }
}

/// # Safety
///
/// `text` is null, or ends with a NUL.
pub(super) unsafe fn text_of(text: *const c_char) -> String {
    match text.is_null() {
        true => String::new(),
        // SAFETY: guaranteed by the caller.
        false => unsafe { CStr::from_ptr(text).to_string_lossy().into_owned() },
    }
}
