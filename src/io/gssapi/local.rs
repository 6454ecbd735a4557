//! Local Kerberos state: the configuration, ticket caches, and in-memory files.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::path::Path;
use std::ptr::{null, null_mut};
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::fs::{MemfdFlags, memfd_create};

use super::library::{Handle, Library, Ticket, text_of};
use super::{GssError, c_string};

const CONFIG_VARIABLE: &str = "KRB5_CONFIG";

/// Makes the library read `path` as its `krb5.conf`. Does nothing once the process has a second thread, because the
/// path can be passed only through the environment.
pub fn set_config(path: &Path) {
    if std::fs::read_dir("/proc/self/task").is_ok_and(|it| it.count() == 1) {
        // SAFETY: no other thread exists that could read the environment.
        unsafe { std::env::set_var(CONFIG_VARIABLE, path) };
    }
}

/// `None` if `krb5.conf` names none.
pub fn default_realm() -> Result<Option<String>, GssError> {
    let Krb5 { library, context } = &Krb5::open()?;
    let mut realm = null_mut();
    // SAFETY: the context is open, and the string is copied before it is freed.
    unsafe {
        if (library.krb5_get_default_realm)(*context, &mut realm) != 0 {
            return Ok(None);
        }
        let text = text_of(realm);
        (library.krb5_free_default_realm)(*context, realm);
        Ok(Some(text))
    }
}

/// Renews a ticket-granting ticket, as `kinit -R` does, in the cache that [`Initiator::acquire`](super::Initiator::acquire)
/// takes for the same arguments.
pub fn renew_ticket(principal: Option<&str>, cache: Option<&str>) -> Result<(), GssError> {
    let krb5 = Krb5::open()?;
    let (library, context) = (krb5.library, krb5.context);
    let cache = match (principal, cache) {
        (Some(principal), None) => krb5.cache_of(principal)?,
        (_, cache) => krb5.resolve(cache)?,
    };
    let (mut client, mut ticket) = (null_mut(), Ticket::default());
    let mut renew = || {
        // SAFETY: the context and the cache are open, and each call's inputs come from one that has succeeded.
        unsafe {
            krb5.check((library.krb5_cc_get_principal)(context, cache, &mut client))?;
            let code =
                (library.krb5_get_renewed_creds)(context, &mut ticket, client, cache, null());
            krb5.check(code)?;
            krb5.replace(cache, client, &mut ticket)
        }
    };
    let result = renew();
    // SAFETY: the library frees null and zeroed values too.
    unsafe {
        (library.krb5_free_cred_contents)(context, &mut ticket);
        (library.krb5_free_principal)(context, client);
        (library.krb5_cc_close)(context, cache);
    }
    result
}

/// A ticket cache that no other process sees. It begins empty.
pub struct MemoryCache(String);

impl MemoryCache {
    pub fn new() -> Self {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        Self(format!("MEMORY:ringmain-{number}"))
    }

    pub fn name(&self) -> &str {
        &self.0
    }
}

impl Drop for MemoryCache {
    fn drop(&mut self) {
        if let Ok(krb5) = Krb5::open()
            && let Ok(cache) = krb5.resolve(Some(&self.0))
        {
            // SAFETY: both are open. The library counts the other handles of this cache.
            unsafe { (krb5.library.krb5_cc_destroy)(krb5.context, cache) };
        }
    }
}

/// For a keytab, which the library opens by path. It needs no writable folder and no free disk space.
pub struct MemoryFile(File);

impl MemoryFile {
    pub fn new(content: &[u8]) -> io::Result<Self> {
        let mut file = memory_file()?;
        file.write_all(content)?;
        Ok(Self(file))
    }

    pub fn path(&self) -> String {
        path_of(&self.0)
    }
}

pub(super) fn memory_file() -> io::Result<File> {
    Ok(memfd_create("kerberos", MemfdFlags::CLOEXEC)?.into())
}

/// Returns a path that stays valid if the file is renamed or removed.
pub(super) fn path_of(file: &File) -> String {
    format!("/proc/self/fd/{}", file.as_raw_fd())
}

/// A context of `libkrb5`, with `krb5.conf` read.
struct Krb5 {
    library: &'static Library,
    context: Handle,
}

impl Krb5 {
    fn open() -> Result<Self, GssError> {
        let mut this = Self {
            library: Library::get()?,
            context: null_mut(),
        };
        // SAFETY: the output is valid, and stays null after a failure.
        let code = unsafe { (this.library.krb5_init_context)(&mut this.context) };
        this.check(code).map_err(|error| {
            GssError::other(format!(
                "krb5.conf cannot be used ({error}); check the file that KAFKA_OPTS or {CONFIG_VARIABLE} names, or else /etc/krb5.conf"
            ))
        })?;
        Ok(this)
    }

    /// The caller closes or destroys the cache.
    fn resolve(&self, name: Option<&str>) -> Result<Handle, GssError> {
        let (library, mut cache) = (self.library, null_mut());
        // SAFETY: the context is open, and the name outlives the call.
        let code = unsafe {
            match name.map(c_string).transpose()? {
                Some(name) => (library.krb5_cc_resolve)(self.context, name.as_ptr(), &mut cache),
                None => (library.krb5_cc_default)(self.context, &mut cache),
            }
        };
        self.check(code).map(|()| cache)
    }

    /// The cache in the default collection that has this principal's tickets. The caller closes it.
    fn cache_of(&self, principal: &str) -> Result<Handle, GssError> {
        let (library, name) = (self.library, c_string(principal)?);
        let (mut parsed, mut cache) = (null_mut(), null_mut());
        // SAFETY: the context is open, and the principal is freed after its use.
        unsafe {
            self.check((library.krb5_parse_name)(
                self.context,
                name.as_ptr(),
                &mut parsed,
            ))?;
            let code = (library.krb5_cc_cache_match)(self.context, parsed, &mut cache);
            (library.krb5_free_principal)(self.context, parsed);
            self.check(code).map(|()| cache)
        }
    }

    /// Leaves only `ticket` in the cache. From version 1.20 on, other processes never find it empty.
    ///
    /// # Safety
    ///
    /// The three arguments must come from the library.
    unsafe fn replace(
        &self,
        cache: Handle,
        client: Handle,
        ticket: &mut Ticket,
    ) -> Result<(), GssError> {
        let (library, context, memory) = (self.library, self.context, MemoryCache::new());
        let draft = self.resolve(Some(memory.name()))?;
        // SAFETY: guaranteed by the caller. A successful move destroys the draft.
        unsafe {
            let mut code = (library.krb5_cc_initialize)(context, draft, client);
            if code == 0 {
                code = (library.krb5_cc_store_cred)(context, draft, ticket);
            }
            if code == 0 {
                code = (library.krb5_cc_move)(context, draft, cache);
            }
            let result = self.check(code);
            if code != 0 {
                (library.krb5_cc_close)(context, draft);
            }
            result
        }
    }

    fn check(&self, code: i32) -> Result<(), GssError> {
        if code == 0 {
            return Ok(());
        }
        // SAFETY: the context may be null here, and the string is copied before it is freed.
        unsafe {
            let message = (self.library.krb5_get_error_message)(self.context, code);
            let text = text_of(message);
            (self.library.krb5_free_error_message)(self.context, message);
            Err(GssError::of_code(code, text))
        }
    }
}

impl Drop for Krb5 {
    fn drop(&mut self) {
        // SAFETY: the context is null, or owned by this value.
        unsafe { (self.library.krb5_free_context)(self.context) };
    }
}
