//! A connection to another server. The functions are looked up at run time, because it is pglogical that loads libpq.

use super::sockets::{self, READABLE, WRITABLE};
use std::cell::Cell;
use std::ffi::{CStr, c_char, c_int, c_void};
use std::os::fd::RawFd;
use std::ptr::{null, null_mut};
use std::sync::LazyLock;

pub type Handle = *mut c_void;
pub type Strings = *const *const c_char;

macro_rules! functions {
    ($($field:ident = $name:literal: fn($($argument:ty),*) $(-> $result:ty)?;)*) => {
        pub struct Functions {
            $(pub $field: unsafe extern "C" fn($($argument),*) $(-> $result)?,)*
        }

        pub static LIBPQ: LazyLock<Functions> = LazyLock::new(|| Functions {
            // SAFETY: these are the signatures of `libpq-fe.h`.
            $($field: unsafe { std::mem::transmute::<Handle, unsafe extern "C" fn($($argument),*) $(-> $result)?>(find_symbol($name)) },)*
        });
    };
}

functions! {
    connect = c"PQconnectdbParams": fn(Strings, Strings, c_int) -> Handle;
    connect_start = c"PQconnectStartParams": fn(Strings, Strings, c_int) -> Handle;
    connect_poll = c"PQconnectPoll": fn(Handle) -> c_int;
    status = c"PQstatus": fn(Handle) -> c_int;
    socket = c"PQsocket": fn(Handle) -> c_int;
    error_message = c"PQerrorMessage": fn(Handle) -> *const c_char;
    set_nonblocking = c"PQsetnonblocking": fn(Handle, c_int) -> c_int;
    send_query = c"PQsendQuery": fn(Handle, *const c_char) -> c_int;
    consume_input = c"PQconsumeInput": fn(Handle) -> c_int;
    is_busy = c"PQisBusy": fn(Handle) -> c_int;
    get_result = c"PQgetResult": fn(Handle) -> Handle;
    result_status = c"PQresultStatus": fn(Handle) -> c_int;
    error_field = c"PQresultErrorField": fn(Handle, c_int) -> *const c_char;
    get_value = c"PQgetvalue": fn(Handle, c_int, c_int) -> *const c_char;
    clear = c"PQclear": fn(Handle);
    get_copy_data = c"PQgetCopyData": fn(Handle, *mut *mut u8, c_int) -> c_int;
    put_copy_data = c"PQputCopyData": fn(Handle, *const u8, c_int) -> c_int;
    flush = c"PQflush": fn(Handle) -> c_int;
    free = c"PQfreemem": fn(*mut u8);
    finish = c"PQfinish": fn(Handle);
}

fn find_symbol(name: &CStr) -> Handle {
    // SAFETY: only reads the name.
    let address = unsafe { libc::dlsym(libc::RTLD_DEFAULT, name.as_ptr()) };
    if address.is_null() {
        pgrx::error!(
            "pgaa's server module doesn't support this build of pglogical: it has not loaded {name:?}"
        );
    }
    address
}

/// `PGRES_COPY_BOTH`
const COPY_BOTH: c_int = 8;

/// `PGRES_TUPLES_OK`
const TUPLES_OK: c_int = 2;

/// `PG_DIAG_SEVERITY_NONLOCALIZED`
const SEVERITY: c_int = b'V' as c_int;

/// The outcome of a query for one value.
pub enum Answer {
    /// Empty for null.
    Value(String),
    /// The texts are the message, the detail and the hint.
    Error {
        sqlstate: String,
        texts: [String; 3],
    },
}

/// A libpq connection, and whether a command of it has failed. Its errors are libpq's messages.
pub struct Connection(Handle, Cell<bool>);

impl Connection {
    /// A `dbname` may be a connection string. Unless it `waits`, [`Connection::poll`] must follow once the socket is writable.
    pub fn open(parameters: &[(&CStr, &CStr)], waits: bool) -> Connection {
        let pointers = parameters
            .iter()
            .map(|(key, value)| (key.as_ptr(), value.as_ptr()));
        let (keys, values): (Vec<_>, Vec<_>) = pointers.chain([(null(), null())]).unzip();
        let connect = if waits {
            LIBPQ.connect
        } else {
            LIBPQ.connect_start
        };
        // SAFETY: both lists end in a null pointer. All functions accept a connection that has failed, or is null.
        Connection(
            unsafe { connect(keys.as_ptr(), values.as_ptr(), 1) },
            Cell::new(false),
        )
    }

    /// The caller closes it.
    pub fn into_raw(self) -> Handle {
        std::mem::ManuallyDrop::new(self).0
    }

    fn call(&self, function: unsafe extern "C" fn(Handle) -> c_int) -> c_int {
        // SAFETY: the callers pass functions that take a connection.
        unsafe { function(self.0) }
    }

    fn require(&self, holds: bool) -> Result<(), String> {
        holds.then_some(()).ok_or_else(|| self.error())
    }

    fn error(&self) -> String {
        // SAFETY: the message is terminated, and is copied at once.
        let text = unsafe { super::copy_bytes((LIBPQ.error_message)(self.0)) };
        let text = String::from_utf8_lossy(&text)
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ");
        if text.is_empty() {
            "the provider has closed the stream".to_owned()
        } else {
            text
        }
    }

    /// Has the server raised an error, other than one that ends the session?
    pub fn has_raised(&self) -> bool {
        self.1.get()
    }

    pub fn is_open(&self) -> bool {
        self.call(LIBPQ.status) == 0
    }

    pub fn require_open(&self) -> Result<(), String> {
        self.require(self.is_open())
    }

    pub fn socket(&self) -> RawFd {
        self.call(LIBPQ.socket)
    }

    /// Continues to connect if the `awaited` event has occurred. Returns the next one, or `None` when it is connected.
    pub fn poll(&self, awaited: u32) -> Result<Option<u32>, String> {
        self.require(self.socket() >= 0)?;
        if !sockets::is_pending(
            self.socket(),
            if awaited == READABLE {
                libc::POLLIN
            } else {
                libc::POLLOUT
            },
        ) {
            return Ok(Some(awaited));
        }
        match self.call(LIBPQ.connect_poll) {
            1 => Ok(Some(READABLE)),
            2 => Ok(Some(WRITABLE)),
            3 => Ok(None),
            _ => Err(self.error()),
        }
    }

    /// From then on no call waits.
    pub fn send_command(&self, command: &CStr) -> Result<(), String> {
        // SAFETY: libpq copies the command.
        self.require(unsafe {
            (LIBPQ.send_query)(self.0, command.as_ptr()) == 1
                && (LIBPQ.set_nonblocking)(self.0, 1) == 0
        })
    }

    /// Has that command begun to copy in both directions?
    pub fn is_copying(&self) -> Result<bool, String> {
        self.consume()?;
        self.result().map_or(Ok(false), |status| {
            self.require(status == COPY_BOTH).map(|()| true)
        })
    }

    fn result(&self) -> Option<c_int> {
        // SAFETY: these functions accept a null result.
        (self.call(LIBPQ.is_busy) == 0).then(|| unsafe {
            let result = (LIBPQ.get_result)(self.0);
            let status = (LIBPQ.result_status)(result);
            self.1
                .set(super::copy_bytes((LIBPQ.error_field)(result, SEVERITY)) == b"ERROR");
            (LIBPQ.clear)(result);
            status
        })
    }

    /// The outcome of that command, once it has arrived.
    pub fn answer(&self) -> Result<Option<Answer>, String> {
        self.consume()?;
        if self.call(LIBPQ.is_busy) != 0 {
            return Ok(None);
        }
        // SAFETY: the texts are null or terminated, and are copied at once. The end of the command follows its result without delay.
        unsafe {
            let result = (LIBPQ.get_result)(self.0);
            if result.is_null() {
                return Ok(None);
            }
            let copy = |text| String::from_utf8_lossy(&super::copy_bytes(text)).into_owned();
            let field = |code: u8| copy((LIBPQ.error_field)(result, code.into()));
            let answer = match (LIBPQ.result_status)(result) {
                TUPLES_OK => Answer::Value(copy((LIBPQ.get_value)(result, 0, 0))),
                _ => Answer::Error {
                    sqlstate: field(b'C'),
                    texts: b"MDH".map(field),
                },
            };
            (LIBPQ.clear)(result);
            (LIBPQ.clear)((LIBPQ.get_result)(self.0));
            Ok(Some(answer))
        }
    }

    /// Reads from the socket.
    pub fn consume(&self) -> Result<(), String> {
        self.require(self.call(LIBPQ.consume_input) == 1)
    }

    /// Passes the next message to `take`, if it was read completely.
    pub fn receive<T>(&self, take: impl FnOnce(&[u8]) -> T) -> Result<Option<T>, String> {
        let mut message = null_mut();
        // SAFETY: libpq returns so many bytes, which the caller frees.
        unsafe {
            match (LIBPQ.get_copy_data)(self.0, &raw mut message, 1) {
                0 => Ok(None),
                length @ 1.. => {
                    let taken = take(std::slice::from_raw_parts(message, length as usize));
                    (LIBPQ.free)(message);
                    Ok(Some(taken))
                }
                _ => {
                    // It has the server's error.
                    self.result();
                    Err(self.error())
                }
            }
        }
    }

    /// Returns false, and queues nothing, while the socket is full.
    pub fn send(&self, message: &[u8]) -> Result<bool, String> {
        if self.call(LIBPQ.flush) == 1 {
            return Ok(false);
        }
        // SAFETY: libpq copies the message.
        let queued =
            unsafe { (LIBPQ.put_copy_data)(self.0, message.as_ptr(), message.len() as c_int) };
        self.require(queued >= 0 && self.call(LIBPQ.flush) >= 0)
            .map(|()| queued == 1)
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        // SAFETY: nothing else has the connection.
        unsafe { (LIBPQ.finish)(self.0) }
    }
}
