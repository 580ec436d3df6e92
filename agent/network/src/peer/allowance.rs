//! Limits the bytes that are read from a connection before it has authenticated.
//!
//! Counts below HTTP/2 and gRPC, so that neither of them can be made to keep or decode more. Must
//! not judge proofs.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The allowance of an unauthenticated peer, in bytes. What an agent sends until it has proven a join token is below 1
/// KiB; the rest is for a member with an expired certificate, which shall hear why it is refused.
const UNPROVEN_BYTES_MAX: usize = 8 * 1024;

/// The number of bytes that may still be read from a connection.
#[derive(Debug)]
pub(super) struct Allowance(AtomicUsize);

impl Allowance {
    /// The allowance of an unauthenticated connection.
    pub(super) fn unproven() -> Arc<Allowance> {
        Arc::new(Allowance(AtomicUsize::new(UNPROVEN_BYTES_MAX)))
    }

    /// The allowance of a member, which has no limit.
    pub(super) fn unlimited() -> Arc<Allowance> {
        Arc::new(Allowance(AtomicUsize::new(usize::MAX)))
    }

    /// The other end has proven the join token: so many bytes more.
    pub(super) fn raise(&self, bytes: usize) {
        let more = |left: usize| Some(left.saturating_add(bytes));
        // It always finds a value: `more` has one for every other.
        let _ = self
            .0
            .try_update(Ordering::Relaxed, Ordering::Relaxed, more);
    }

    fn spend(&self, bytes: usize) -> io::Result<()> {
        let spend = |left: usize| match left {
            usize::MAX => Some(left),
            _ => left.checked_sub(bytes),
        };
        let spent = self
            .0
            .try_update(Ordering::Relaxed, Ordering::Relaxed, spend);
        let refused =
            |_| io::Error::other("the other side sent too much before it identified itself");
        spent.map(drop).map_err(refused)
    }
}

/// A stream that ends with an error when more was read than is allowed.
pub(super) struct Metered<S> {
    stream: S,
    allowance: Arc<Allowance>,
}

impl<S> Metered<S> {
    pub(super) fn new(stream: S, allowance: Arc<Allowance>) -> Metered<S> {
        Metered { stream, allowance }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Metered<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, buffer);
        if let Poll::Ready(Ok(())) = &read {
            self.allowance.spend(buffer.filled().len() - before)?;
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Metered<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncReadExt;

    #[tokio::test]
    async fn a_stranger_is_cut_off_and_a_proof_lifts_the_limit() {
        let allowance = Allowance::unproven();
        let mut stream = Metered::new(tokio::io::repeat(7), allowance.clone());
        let mut bytes = [0; UNPROVEN_BYTES_MAX];
        stream.read_exact(&mut bytes).await.unwrap();
        assert!(stream.read_u8().await.is_err());
        allowance.raise(1);
        assert_eq!(stream.read_u8().await.unwrap(), 7);
        assert!(stream.read_u8().await.is_err());
        let unlimited = Allowance::unlimited();
        unlimited.raise(1);
        let mut member = Metered::new(tokio::io::repeat(7), unlimited);
        for _ in 0..3 {
            member.read_exact(&mut bytes).await.unwrap();
        }
    }
}
