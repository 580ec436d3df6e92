//! The session through which a peer's lock worker talks to this node's. So the peer needs no port, key or rule besides those of
//! its streams.

use super::shared::shared;
use super::worker;
use crate::pg::sockets::{READABLE, Waiter};
use crate::pg::{self, Call, client};
use pgrx::{pg_guard, pg_sys};
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::sync::atomic::Ordering::SeqCst;

/// `pgaa.serve_locks()`: copies bytes in both directions until either side closes. Then the session ends.
#[pg_guard]
pub extern "C-unwind" fn serve_locks(_call: Call) -> pg_sys::Datum {
    pg::require_superuser();
    worker::await_start();
    client::begin_copy_without_transaction();
    if let Err(error) = copy_bytes() {
        pgrx::debug1!("the connection of a peer's lock worker has ended: {error}");
    }
    pg::exit_process()
}

fn copy_bytes() -> io::Result<()> {
    let mut worker =
        UnixStream::connect_addr(&worker::socket_address(shared().socket.load(SeqCst))?)?;
    let (mut waiter, mut buffer) = (Waiter::default(), vec![0; 64 << 10]);
    loop {
        while let Some(bytes) = client::receive_copy_data()? {
            worker.write_all(&bytes)?;
        }
        let ready = waiter.wait(
            vec![(client::socket(), READABLE), (worker.as_raw_fd(), READABLE)],
            60_000,
        );
        pgrx::check_for_interrupts();
        if ready.contains(&worker.as_raw_fd()) {
            match worker.read(&mut buffer)? {
                0 => return Ok(()),
                length => client::send_copy_data(&buffer[..length])?,
            }
        }
    }
}
