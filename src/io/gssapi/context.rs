//! Credentials, and the security contexts that two sides establish with them (RFC 2743).

use std::ffi::{CStr, c_int};
use std::ptr::{null, null_mut};
use std::time::Duration;

use super::library::{Buffer, Handle, Library, Oid, OidSet, Store, StoreEntry};
use super::replays::ReplayCache;
use super::{GssError, c_string};

/// 1.2.840.113554.1.2.2
const KERBEROS: Oid = oid(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02");
/// 1.3.6.1.5.5.2
const SPNEGO: Oid = oid(b"\x2b\x06\x01\x05\x05\x02");
/// A name such as `kafka/host@REALM`.
const PRINCIPAL_NAME: Oid = oid(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01");
/// A name such as `kafka@host`.
const SERVICE_NAME: Oid = oid(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x01\x04");

const CONTINUE_NEEDED: u32 = 1;
const USAGE_INITIATE: c_int = 1;
const USAGE_ACCEPT: c_int = 2;
const FLAG_MUTUAL: u32 = 2;
const FLAG_INTEGRITY: u32 = 32;
const FLAG_ANONYMOUS: u32 = 64;
const FLAGS_WANTED: u32 = FLAG_MUTUAL | FLAG_INTEGRITY;
const MAJOR_STATUS: c_int = 1;
const MINOR_STATUS: c_int = 2;

const fn oid(bytes: &'static [u8]) -> Oid {
    Oid {
        length: bytes.len() as u32,
        elements: bytes.as_ptr(),
    }
}

/// The forms in which a ticket is accepted.
#[derive(Debug, Clone, Copy)]
pub enum Mechanisms {
    Kerberos,
    /// Also inside SPNEGO (RFC 4178), as HTTP clients send it.
    KerberosOrSpnego,
}

/// The keys of one principal. Each ticket reads the keytab again.
pub struct Acceptor(Owned);

pub struct Accepted {
    pub context: Context,
    /// Such as `alice@EXAMPLE.COM`.
    pub client: String,
    /// Empty unless the client requests mutual authentication.
    pub reply: Vec<u8>,
}

impl Acceptor {
    /// Fails if the keytab has no key of `principal`. Acceptors that share `replays` accept each token once.
    pub fn acquire(
        principal: &str,
        keytab: &str,
        replays: &ReplayCache,
        mechanisms: Mechanisms,
    ) -> Result<Self, GssError> {
        let store = [
            (c"keytab", format!("FILE:{keytab}")),
            (c"rcache", format!("file2:{}", replays.path())),
        ];
        let mechanisms: &[Oid] = match mechanisms {
            Mechanisms::Kerberos => &[KERBEROS],
            Mechanisms::KerberosOrSpnego => &[KERBEROS, SPNEGO],
        };
        let (credential, _) = acquire(Some(principal), mechanisms, USAGE_ACCEPT, &store)?;
        Ok(Self(credential))
    }

    /// Takes a client's first token, which must complete the context.
    pub fn accept(&self, token: &[u8]) -> Result<Accepted, GssError> {
        let library = self.0.library;
        let mut context = Context::new(library);
        let (mut client, mut reply) = (Owned::name(library), Output::new(library));
        let (mut mechanism, mut flags) = (null(), 0);
        // SAFETY: the inputs outlive the call, and the outputs are empty or null, which their owners release.
        let status = call(library, |minor| unsafe {
            (library.gss_accept_sec_context)(
                minor,
                &mut context.handle,
                self.0.handle,
                &input(token),
                null_mut(),
                &mut client.handle,
                &mut mechanism,
                &mut reply.buffer,
                &mut flags,
                null_mut(),
                null_mut(),
            )
        })?;
        // SAFETY: it is null, or one of the library's static OIDs.
        let mechanism = unsafe { mechanism.as_ref().map(|it| bytes_of(it)) };
        // SAFETY: the constant's length matches its bytes.
        if status != 0 || mechanism != Some(unsafe { bytes_of(&KERBEROS) }) {
            return Err(GssError::other("the token is no Kerberos ticket"));
        }
        if flags & FLAG_ANONYMOUS != 0 {
            return Err(GssError::other("the ticket is anonymous"));
        }
        let mut name = Output::new(library);
        // SAFETY: a complete context has set the name.
        call(library, |minor| unsafe {
            (library.gss_display_name)(minor, client.handle, &mut name.buffer, null_mut())
        })?;
        let client = String::from_utf8(name.to_vec())
            .map_err(|_| GssError::other("the client's principal is not UTF-8"))?;
        Ok(Accepted {
            context,
            client,
            reply: reply.to_vec(),
        })
    }
}

/// A client's tickets.
pub struct Initiator {
    credential: Owned,
    /// The remaining lifetime of the ticket-granting ticket.
    pub lifetime: Duration,
}

impl Initiator {
    /// Without a principal or a cache, uses the system's default. Contacts the KDC only with a keytab, to get a
    /// ticket-granting ticket if the cached one is missing or past half its lifetime.
    pub fn acquire(
        principal: Option<&str>,
        cache: Option<&str>,
        keytab: Option<&str>,
    ) -> Result<Self, GssError> {
        let cache = cache.map(|it| (c"ccache", it.to_owned()));
        // An empty keytab stops the library before it sends a request. A missing one does not.
        let keytab = keytab.map_or("MEMORY:empty".to_owned(), |it| format!("FILE:{it}"));
        let store = Vec::from_iter(cache.into_iter().chain([(c"client_keytab", keytab)]));
        let (credential, lifetime) = acquire(principal, &[KERBEROS], USAGE_INITIATE, &store)?;
        Ok(Self {
            credential,
            lifetime,
        })
    }

    /// Returns the context and its first token. Contacts the KDC unless the cache has a ticket for `service`, which is
    /// `NAME@HOST`.
    pub fn initiate(&self, service: &str) -> Result<(Context, Vec<u8>), GssError> {
        let library = self.credential.library;
        let name = import(library, service, &SERVICE_NAME)?;
        let mut context = Context::new(library);
        // Otherwise each step would look the host up again.
        // SAFETY: `name` is a name, and the target is null.
        call(library, |minor| unsafe {
            (library.gss_canonicalize_name)(
                minor,
                name.handle,
                &KERBEROS,
                &mut context.target.handle,
            )
        })?;
        let (_, token) = context.step(self.credential.handle, &[])?;
        Ok((context, token))
    }
}

pub struct Context {
    handle: Handle,
    /// Null on the acceptor's side.
    target: Owned,
}

// SAFETY: the library ties no context to a thread, and every use needs `&mut`.
unsafe impl Send for Context {}
// SAFETY: as above.
unsafe impl Sync for Context {}

impl Context {
    fn new(library: &'static Library) -> Self {
        Self {
            handle: null_mut(),
            target: Owned::name(library),
        }
    }

    /// On the initiator's side: verifies the acceptor's reply, which completes the context.
    pub fn complete(&mut self, reply: &[u8]) -> Result<(), GssError> {
        match self.step(null_mut(), reply)? {
            (0, _) => Ok(()),
            _ => Err(GssError::other("the server has not authenticated itself")),
        }
    }

    fn step(&mut self, credential: Handle, token: &[u8]) -> Result<(u32, Vec<u8>), GssError> {
        let library = self.target.library;
        let mut output = Output::new(library);
        // SAFETY: the inputs outlive the call; the library refuses a null target.
        let status = call(library, |minor| unsafe {
            (library.gss_init_sec_context)(
                minor,
                credential,
                &mut self.handle,
                self.target.handle,
                &KERBEROS,
                FLAGS_WANTED,
                0,
                null_mut(),
                &input(token),
                null_mut(),
                &mut output.buffer,
                null_mut(),
                null_mut(),
            )
        })?;
        Ok((status, output.to_vec()))
    }

    /// Signs a message, without encrypting it.
    pub fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, GssError> {
        let library = self.target.library;
        let (message, mut token) = (input(message), Output::new(library));
        // SAFETY: the inputs outlive the call; the library refuses a null or incomplete context.
        call(library, |minor| unsafe {
            let token = &mut token.buffer;
            (library.gss_wrap)(minor, self.handle, 0, 0, &message, null_mut(), token)
        })?;
        Ok(token.to_vec())
    }

    /// Verifies what the other side has wrapped.
    pub fn unwrap(&mut self, token: &[u8]) -> Result<Vec<u8>, GssError> {
        let library = self.target.library;
        // A copy, because the library rotates some tokens in place.
        let mut copy = token.to_vec();
        let token = Buffer {
            length: copy.len(),
            value: copy.as_mut_ptr().cast(),
        };
        let mut message = Output::new(library);
        // SAFETY: as in `wrap`.
        call(library, |minor| unsafe {
            let message = &mut message.buffer;
            (library.gss_unwrap)(minor, self.handle, &token, message, null_mut(), null_mut())
        })?;
        Ok(message.to_vec())
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        if !self.handle.is_null() {
            let delete = self.target.library.gss_delete_sec_context;
            // SAFETY: this value owns the handle.
            unsafe { delete(&mut 0, &mut self.handle, null_mut()) };
        }
    }
}

/// A name or a credential, or null.
struct Owned {
    library: &'static Library,
    handle: Handle,
    release: unsafe extern "C" fn(*mut u32, *mut Handle) -> u32,
}

impl Owned {
    fn name(library: &'static Library) -> Self {
        Self {
            library,
            handle: null_mut(),
            release: library.gss_release_name,
        }
    }

    fn credential(library: &'static Library) -> Self {
        Self {
            library,
            handle: null_mut(),
            release: library.gss_release_cred,
        }
    }
}

impl Drop for Owned {
    fn drop(&mut self) {
        if !self.handle.is_null() {
            // SAFETY: this value owns the handle, which is of the kind that `release` takes.
            unsafe { (self.release)(&mut 0, &mut self.handle) };
        }
    }
}

/// Bytes that the library allocates.
struct Output {
    library: &'static Library,
    buffer: Buffer,
}

impl Output {
    fn new(library: &'static Library) -> Self {
        let buffer = Buffer {
            length: 0,
            value: null_mut(),
        };
        Self { library, buffer }
    }

    fn to_vec(&self) -> Vec<u8> {
        let Buffer { length, value } = self.buffer;
        match value.is_null() {
            true => Vec::new(),
            // SAFETY: the library has set both fields.
            false => unsafe { std::slice::from_raw_parts(value.cast(), length) }.to_vec(),
        }
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        // SAFETY: the buffer is empty, or the library's.
        unsafe { (self.library.gss_release_buffer)(&mut 0, &mut self.buffer) };
    }
}

/// For a parameter that the library only reads.
fn input(bytes: &[u8]) -> Buffer {
    Buffer {
        length: bytes.len(),
        value: bytes.as_ptr().cast_mut().cast(),
    }
}

/// # Safety
///
/// `oid` must point at `length` static bytes.
unsafe fn bytes_of(oid: &Oid) -> &'static [u8] {
    // SAFETY: guaranteed by the caller.
    unsafe { std::slice::from_raw_parts(oid.elements, oid.length as usize) }
}

fn import(library: &'static Library, name: &str, kind: &Oid) -> Result<Owned, GssError> {
    let (name, mut imported) = (c_string(name)?, Owned::name(library));
    // SAFETY: the inputs outlive the call, which copies them.
    call(library, |minor| unsafe {
        (library.gss_import_name)(minor, &input(name.as_bytes()), kind, &mut imported.handle)
    })?;
    Ok(imported)
}

/// Also returns the credential's lifetime.
fn acquire(
    principal: Option<&str>,
    mechanisms: &[Oid],
    usage: c_int,
    store: &[(&CStr, String)],
) -> Result<(Owned, Duration), GssError> {
    let library = Library::get()?;
    let name = match principal {
        Some(principal) => import(library, principal, &PRINCIPAL_NAME)?,
        None => Owned::name(library),
    };
    let values = store.iter().map(|(_, value)| c_string(value));
    let values = values.collect::<Result<Vec<_>, _>>()?;
    let entries = store.iter().zip(&values).map(|(it, value)| StoreEntry {
        key: it.0.as_ptr(),
        value: value.as_ptr(),
    });
    let entries: Vec<_> = entries.collect();
    let store = Store {
        count: entries.len() as u32,
        elements: entries.as_ptr(),
    };
    let mechanisms = OidSet {
        count: mechanisms.len(),
        elements: mechanisms.as_ptr(),
    };
    let (mut credential, mut seconds) = (Owned::credential(library), 0);
    // SAFETY: the inputs outlive the call, which copies what it keeps.
    call(library, |minor| unsafe {
        (library.gss_acquire_cred_from)(
            minor,
            name.handle,
            0,
            &mechanisms,
            usage,
            &store,
            &mut credential.handle,
            null_mut(),
            &mut seconds,
        )
    })?;
    Ok((credential, Duration::from_secs(seconds.into())))
}

/// Runs a function that takes the address of the minor status and returns the major one. The result is 0 or
/// [`CONTINUE_NEEDED`].
fn call(
    library: &'static Library,
    function: impl FnOnce(*mut u32) -> u32,
) -> Result<u32, GssError> {
    let mut minor = 0;
    let major = function(&mut minor);
    if major <= CONTINUE_NEEDED {
        return Ok(major);
    }
    let describe = |status, kind| {
        let mut text = Output::new(library);
        // SAFETY: the outputs are valid. The details are in this thread's storage.
        unsafe {
            (library.gss_display_status)(&mut 0, status, kind, null(), &mut 0, &mut text.buffer)
        };
        String::from_utf8_lossy(&text.to_vec()).into_owned()
    };
    // The minor status is more specific, but the library also invents one when a mechanism returns 0.
    let text = Some(describe(minor, MINOR_STATUS))
        .filter(|it| minor != 0 && !["", "Success", "Unknown error"].contains(&it.as_str()));
    let text = text.unwrap_or_else(|| describe(major, MAJOR_STATUS));
    Err(GssError::of_code(minor as i32, text))
}
