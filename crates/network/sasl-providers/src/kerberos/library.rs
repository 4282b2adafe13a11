//! Bindings to the system library `libgssapi_krb5`: GSS-API (RFC 2744), plus the credential store extensions
//! of MIT Kerberos 1.11.
//!
//! The wrappers are safe to use from other code, because each handle has a single owner, which releases it.
#![expect(unsafe_code, reason = "the library has a C interface (docs/adr/0021)")]

use std::{
    ffi::{CString, c_char, c_int, c_void},
    fmt,
    ptr::{null, null_mut},
    slice,
    sync::OnceLock,
};

use ottla_security_core::sasl::SecurityContext;

/// The error on systems for which there are no bindings.
const UNSUPPORTED: &str = "Kerberos works only on Linux. Remove its settings, or use the container image";

/// The bits of a major status that indicate an error.
const ERRORS: Status = 0xffff_0000;
/// The bit of a major status that indicates that another token from the peer is needed.
const CONTINUE_NEEDED: Status = 1;
/// Maximum number of messages to retrieve for one status.
const MAX_TEXTS: usize = 5;

/// The flags with which the client requests mutual authentication and message integrity.
const MUTUAL_AND_INTEGRITY: u32 = 2 | 32;
const INITIATE: c_int = 1;
const ACCEPT: c_int = 2;

/// Object id of Kerberos 5: 1.2.840.113554.1.2.2.
const KERBEROS: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02";

type Status = u32;
type Handle = *mut c_void;

/// Types of names.
#[derive(Clone, Copy, Debug)]
pub(super) enum NameType {
    /// A principal, such as `kafka/host@REALM`.
    Principal,
    /// A service on a host, such as `kafka@host`.
    Service,
}

#[repr(C)]
struct Buffer {
    length: usize,
    value: *mut c_void,
}

#[repr(C)]
struct ObjectId {
    length: u32,
    elements: *const c_void,
}

#[repr(C)]
struct ObjectIds {
    count: usize,
    elements: *const ObjectId,
}

#[repr(C)]
struct KeyValue {
    key: *const c_char,
    value: *const c_char,
}

#[repr(C)]
struct Store {
    count: u32,
    elements: *const KeyValue,
}

impl Buffer {
    const EMPTY: Self = Self { length: 0, value: null_mut() };

    /// Lends bytes to the library, which does not change them.
    fn lend(bytes: &[u8]) -> Self {
        Self { length: bytes.len(), value: bytes.as_ptr().cast_mut().cast() }
    }
}

impl ObjectId {
    fn new(bytes: &'static [u8]) -> Self {
        Self { length: bytes.len() as u32, elements: bytes.as_ptr().cast() }
    }
}

/// Declares the functions of the library. The first argument of each is an output parameter for the minor
/// status.
macro_rules! functions {
    ($($name:ident: ($($type:ty),*);)*) => {
        struct Functions {
            $($name: unsafe extern "C" fn(*mut Status, $($type),*) -> Status,)*
        }

        impl Functions {
            /// # Safety
            /// The functions of the library must have these types.
            unsafe fn find(library: &libloading::Library) -> Result<Self, libloading::Error> {
                // SAFETY: The caller guarantees the types.
                unsafe {
                    Ok(Self {
                        $($name: *library.get::<unsafe extern "C" fn(*mut Status, $($type),*) -> Status>(
                            concat!("gss_", stringify!($name), "\0").as_bytes(),
                        )?,)*
                    })
                }
            }
        }
    };
}

functions! {
    import_name: (*const Buffer, *const ObjectId, *mut Handle);
    display_name: (Handle, *mut Buffer, *mut *const ObjectId);
    release_name: (*mut Handle);
    acquire_cred_from: (Handle, u32, *const ObjectIds, c_int, *const Store, *mut Handle, *mut Handle, *mut u32);
    release_cred: (*mut Handle);
    accept_sec_context: (*mut Handle, Handle, *const Buffer, *const c_void, *mut Handle, *mut *const ObjectId, *mut Buffer,
        *mut u32, *mut u32, *mut Handle);
    init_sec_context: (Handle, *mut Handle, Handle, *const ObjectId, u32, u32, *const c_void, *const Buffer,
        *mut *const ObjectId, *mut Buffer, *mut u32, *mut u32);
    inquire_context: (Handle, *mut Handle, *mut Handle, *mut u32, *mut *const ObjectId, *mut u32, *mut c_int, *mut c_int);
    delete_sec_context: (*mut Handle, *mut Buffer);
    wrap: (Handle, c_int, u32, *const Buffer, *mut c_int, *mut Buffer);
    unwrap: (Handle, *const Buffer, *mut Buffer, *mut c_int, *mut u32);
    release_buffer: (*mut Buffer);
}

/// The type of `gss_display_status`, which is loaded separately from the other functions.
type DisplayStatus =
    unsafe extern "C" fn(*mut Status, Status, c_int, *const ObjectId, *mut u32, *mut Buffer) -> Status;

/// The loaded library. It stays loaded until the process ends.
pub(super) struct Library {
    functions: Functions,
    display_status: DisplayStatus,
    /// Keeps the library loaded, so that the function pointers stay valid.
    _library: libloading::Library,
}

impl fmt::Debug for Library {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(ottla_os::KERBEROS_LIBRARY.unwrap_or_default())
    }
}

impl Library {
    /// Returns the library, which is loaded on the first call.
    pub(super) fn load() -> Result<&'static Self, String> {
        static LOADED: OnceLock<Result<Library, String>> = OnceLock::new();
        LOADED.get_or_init(Self::open).as_ref().map_err(Clone::clone)
    }

    fn open() -> Result<Self, String> {
        // If a statically linked program loaded a shared library, it would contain two conflicting copies of
        // libc.
        if cfg!(target_feature = "crt-static") {
            return Err("GSSAPI does not work with this binary, because it is static. Use the container image, the package \
                        for Debian, or a binary of scripts/build"
                .into());
        }
        let file = ottla_os::KERBEROS_LIBRARY.ok_or(UNSUPPORTED)?;
        let explain = |error: libloading::Error| {
            // Only the source has the message of the system's loader.
            let error = std::error::Error::source(&error).unwrap_or(&error);
            format!(
                "GSSAPI needs the system's Kerberos library, which cannot be loaded: {error}. Install the package \
                 libgssapi-krb5-2 (Debian, Ubuntu) or krb5-libs (Fedora, Red Hat)"
            )
        };
        // SAFETY: The library has no conditions for being loaded. The types are those of its header files,
        // which have been stable since version 1.11 of 2012. The library stays loaded, because `load` keeps
        // it forever.
        unsafe {
            let library = libloading::Library::new(file).map_err(explain)?;
            let functions = Functions::find(&library).map_err(explain)?;
            let display_status = *library.get::<DisplayStatus>(b"gss_display_status\0").map_err(explain)?;
            Ok(Self { functions, display_status, _library: library })
        }
    }

    /// Calls a function. Returns its status, or the library's description of the error.
    fn call(&self, call: impl FnOnce(&Functions, &mut Status) -> Status) -> Result<Status, String> {
        let mut minor = 0;
        let major = call(&self.functions, &mut minor);
        if major & ERRORS == 0 {
            return Ok(major);
        }
        let texts = self.describe(major, 1).into_iter().chain(self.describe(minor, 2));
        Err(texts.collect::<Vec<_>>().join(": "))
    }

    /// Returns the messages for a status. `kind` is 1 for a GSS-API (major) status, and 2 for a Kerberos
    /// (minor) status.
    fn describe(&self, status: Status, kind: c_int) -> Vec<String> {
        let mut texts = Vec::new();
        let mut more = 0;
        while status != 0 && texts.len() < MAX_TEXTS {
            let mut minor = 0;
            let mut text = Buffer::EMPTY;
            let mechanism = ObjectId::new(KERBEROS);
            // SAFETY: All arguments are valid during the call.
            let major =
                unsafe { (self.display_status)(&mut minor, status, kind, &mechanism, &mut more, &mut text) };
            let text = self.take(text);
            if major & ERRORS != 0 {
                break;
            }
            texts.push(String::from_utf8_lossy(&text).trim_end_matches('.').to_owned());
            if more == 0 {
                break;
            }
        }
        texts
    }

    /// Copies and releases the content of a buffer that the library has filled, or left empty.
    fn take(&self, mut buffer: Buffer) -> Vec<u8> {
        if buffer.value.is_null() {
            return Vec::new();
        }
        // SAFETY: The library has filled the buffer, and this is its only owner.
        unsafe {
            let bytes = slice::from_raw_parts(buffer.value.cast::<u8>(), buffer.length).to_vec();
            (self.functions.release_buffer)(&mut 0, &mut buffer);
            bytes
        }
    }

    /// Imports a name into the library's internal form.
    pub(super) fn name(&'static self, text: &str, kind: NameType) -> Result<OwnedHandle, String> {
        let kind = ObjectId::new(match kind {
            // 1.2.840.113554.1.2.2.1 and 1.2.840.113554.1.2.1.4.
            NameType::Principal => b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01",
            NameType::Service => b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x01\x04",
        });
        let mut name = self.owned(self.functions.release_name);
        // SAFETY: All arguments are valid during the call.
        self.call(|functions, minor| unsafe {
            (functions.import_name)(minor, &Buffer::lend(text.as_bytes()), &kind, &mut name.handle)
        })?;
        Ok(name)
    }

    fn owned(&'static self, release: Release) -> OwnedHandle {
        OwnedHandle { handle: null_mut(), release, library: self }
    }
}

type Release = unsafe extern "C" fn(*mut Status, *mut Handle) -> Status;

/// An owned handle to a GSS-API name or credential, which is released on drop.
pub(super) struct OwnedHandle {
    handle: Handle,
    release: Release,
    library: &'static Library,
}

// SAFETY: The library permits the use of a handle in any thread, one at a time.
unsafe impl Send for OwnedHandle {}

impl OwnedHandle {
    /// Returns the text of a name.
    fn text(&self) -> Result<String, String> {
        let mut text = Buffer::EMPTY;
        // SAFETY: The handle is a name. The other arguments are valid during the call.
        let status = self.library.call(|functions, minor| unsafe {
            (functions.display_name)(minor, self.handle, &mut text, null_mut())
        });
        let text = self.library.take(text);
        status?;
        String::from_utf8(text).map_err(|_| "the principal is not valid UTF-8".into())
    }
}

impl Drop for OwnedHandle {
    fn drop(&mut self) {
        if !self.handle.is_null() {
            // SAFETY: The handle is valid, and no one else has it.
            unsafe { (self.release)(&mut 0, &mut self.handle) };
        }
    }
}

/// Keys or tickets of this process.
pub(super) struct Credential(OwnedHandle);

impl Credential {
    /// Acquires a credential, for initiating connections if `is_client` is true, and otherwise for accepting
    /// them. `store` gives the locations of the keytab and the ticket cache. If it is empty, the library uses
    /// the locations from its own configuration.
    pub(super) fn acquire(
        library: &'static Library,
        principal: Option<&str>,
        is_client: bool,
        store: &[(&str, String)],
    ) -> Result<Self, String> {
        let name = principal.map(|principal| library.name(principal, NameType::Principal)).transpose()?;
        let text = |text: &str| CString::new(text).map_err(|_| "a path has a zero byte".to_owned());
        let texts = store.iter().map(|(key, value)| Ok((text(key)?, text(value)?)));
        let texts: Vec<(CString, CString)> = texts.collect::<Result<_, String>>()?;
        let pairs = texts.iter().map(|(key, value)| KeyValue { key: key.as_ptr(), value: value.as_ptr() });
        let pairs: Vec<KeyValue> = pairs.collect();
        let store = Store { count: pairs.len() as u32, elements: pairs.as_ptr() };
        let store = if pairs.is_empty() { null() } else { &raw const store };
        let kerberos = ObjectId::new(KERBEROS);
        let mechanisms = ObjectIds { count: 1, elements: &kerberos };
        let usage = if is_client { INITIATE } else { ACCEPT };
        let name = name.as_ref().map_or(null_mut(), |name| name.handle);
        let mut credential = library.owned(library.functions.release_cred);
        // SAFETY: All arguments are valid during the call. The library copies what it keeps.
        library.call(|functions, minor| unsafe {
            let handle = &mut credential.handle;
            let none = null_mut();
            (functions.acquire_cred_from)(
                minor,
                name,
                u32::MAX,
                &mechanisms,
                usage,
                store,
                handle,
                none,
                null_mut(),
            )
        })?;
        Ok(Self(credential))
    }
}

/// A GSS-API security context, on the client or the server side.
pub(super) struct Context {
    handle: Handle,
    credential: Credential,
    /// The service to which a client connects. `None` on a server.
    service: Option<OwnedHandle>,
    is_complete: bool,
}

// SAFETY: The library permits the use of a handle in any thread, one at a time.
unsafe impl Send for Context {}

impl fmt::Debug for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Context").field("is_complete", &self.is_complete).finish_non_exhaustive()
    }
}

impl Context {
    /// Creates a client context for `service`, or a server context if `service` is `None`.
    pub(super) fn new(credential: Credential, service: Option<OwnedHandle>) -> Self {
        Self { handle: null_mut(), credential, service, is_complete: false }
    }

    fn library(&self) -> &'static Library {
        self.credential.0.library
    }
}

impl SecurityContext for Context {
    fn step(&mut self, token: &[u8]) -> Result<Vec<u8>, String> {
        let token = Buffer::lend(token);
        let mut output_token = Buffer::EMPTY;
        let kerberos = ObjectId::new(KERBEROS);
        let library = self.library();
        let credential = self.credential.0.handle;
        let context = &mut self.handle;
        let service = self.service.as_ref();
        // SAFETY: The handles are valid or null, as the library wants. The other arguments are valid during
        // the call.
        let status = library.call(|functions, minor| unsafe {
            match service {
                Some(service) => (functions.init_sec_context)(
                    minor,
                    credential,
                    context,
                    service.handle,
                    &kerberos,
                    MUTUAL_AND_INTEGRITY,
                    0,
                    null(),
                    &token,
                    null_mut(),
                    &mut output_token,
                    null_mut(),
                    null_mut(),
                ),
                None => (functions.accept_sec_context)(
                    minor,
                    context,
                    credential,
                    &token,
                    null(),
                    null_mut(),
                    null_mut(),
                    &mut output_token,
                    null_mut(),
                    null_mut(),
                    null_mut(),
                ),
            }
        });
        let output_token = library.take(output_token);
        self.is_complete = status? & CONTINUE_NEEDED == 0;
        Ok(output_token)
    }

    fn is_established(&self) -> bool {
        self.is_complete
    }

    fn principals(&self) -> Result<(String, String), String> {
        let library = self.library();
        let mut client = library.owned(library.functions.release_name);
        let mut server = library.owned(library.functions.release_name);
        // SAFETY: The context exists, because an exchange has succeeded. The other arguments are valid during
        // the call.
        library.call(|functions, minor| unsafe {
            (functions.inquire_context)(
                minor,
                self.handle,
                &mut client.handle,
                &mut server.handle,
                null_mut(),
                null_mut(),
                null_mut(),
                null_mut(),
                null_mut(),
            )
        })?;
        Ok((client.text()?, server.text()?))
    }

    fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, String> {
        let mut signed = Buffer::EMPTY;
        // SAFETY: The library checks the context. The other arguments are valid during the call.
        let status = self.library().call(|functions, minor| unsafe {
            (functions.wrap)(minor, self.handle, 0, 0, &Buffer::lend(message), null_mut(), &mut signed)
        });
        let signed = self.library().take(signed);
        status.map(|_| signed)
    }

    fn unwrap(&mut self, signed: &[u8]) -> Result<Vec<u8>, String> {
        let mut message = Buffer::EMPTY;
        // SAFETY: The library checks the context. The other arguments are valid during the call.
        let status = self.library().call(|functions, minor| unsafe {
            (functions.unwrap)(
                minor,
                self.handle,
                &Buffer::lend(signed),
                &mut message,
                null_mut(),
                null_mut(),
            )
        });
        let message = self.library().take(message);
        status.map(|_| message)
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        if !self.handle.is_null() {
            // SAFETY: The handle is valid, and no one else has it.
            unsafe { (self.library().functions.delete_sec_context)(&mut 0, &mut self.handle, null_mut()) };
        }
    }
}

/// Sets the configuration file of the library. Call this before the process starts threads, because they may
/// read the environment.
///
/// # Errors
/// The process has more than one thread, or its threads cannot be counted.
pub fn use_config_file(path: &str) -> Result<(), String> {
    ottla_os::KERBEROS_LIBRARY.ok_or(UNSUPPORTED)?;
    if ottla_os::thread_count().ok_or("cannot count the threads: mount the proc file system")? != 1 {
        return Err("the Kerberos configuration must be set before threads start".into());
    }
    // SAFETY: There is no other thread that could read the environment.
    unsafe { std::env::set_var("KRB5_CONFIG", path) };
    Ok(())
}
