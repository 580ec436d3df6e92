//! The process between a provider and its apply worker: see `docs/design/spool.md`.
//!
//! It runs no transaction, and never waits for the worker. `apply/arrival/connect.rs` starts it.

mod bound;
mod feed;
mod intake;
mod main_loop;
mod parts;
mod upstream;

use crate::mesh::spool::Spool;
use crate::mesh::streams::{self, Reception, StreamId};
use crate::pg;
use crate::pg::background_worker;
use main_loop::Receiver;
use pgrx::{pg_guard, pg_sys};
use std::ffi::c_int;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener};

pub use bound::install;

#[pg_guard]
#[unsafe(no_mangle)]
pub extern "C-unwind" fn pgaa_receiver_main(origin: pg_sys::Datum) {
    pg::reloads::watch_reloads();
    background_worker::initialise(pg_sys::InvalidOid);
    // SAFETY: the callback takes no argument.
    unsafe { pg_sys::on_shmem_exit(Some(on_exit), 0.into()) };
    if let Some(id) = claim_stream(origin.value() as u16)
        && let Err(error) = run_receiver(id)
    {
        pgrx::warning!(
            "the spool of subscription {} can't be used: {error}",
            id.subscription
        );
    }
}

/// `None` if the stream has a receiver already, or no longer exists.
fn claim_stream(origin: u16) -> Option<StreamId> {
    streams::with_all(|all| {
        let stream = all
            .iter_mut()
            .find(|it| it.id.origin == origin && it.receiver == 0)?;
        stream.receiver = std::process::id().cast_signed();
        Some(stream.id)
    })
}

fn run_receiver(id: StreamId) -> io::Result<()> {
    let spool = Spool::open(id.directory(), id.durable_position())?;
    // Nobody else can guess the name, and take it first.
    let socket = RandomState::new().hash_one(id.origin);
    let name = streams::socket_directory(socket) + "/.s.PGSQL.1";
    let listener = UnixListener::bind_addr(&SocketAddr::from_abstract_name(name)?)?;
    listener.set_nonblocking(true)?;
    streams::with_stream(id, |stream| stream.socket = Some(socket));
    Receiver::new(id, spool, listener).run()
}

#[pg_guard]
extern "C-unwind" fn on_exit(_code: c_int, _argument: pg_sys::Datum) {
    streams::with_all(|all| {
        for stream in all
            .iter_mut()
            .filter(|it| it.receiver == std::process::id().cast_signed())
        {
            (stream.receiver, stream.socket, stream.reception) = (0, None, Reception::default());
        }
    });
}

fn unwritable_message(error: io::Error) -> String {
    format!("this node can't write the stream to its spool: {error}")
}
