//! Lets a lock worker start over with a peer on the same socket. It does no I/O.
//!
//! The protocol drops its connection after a silence. A new socket would cost a login, and on an overloaded machine the logins
//! would cause the next silence. So the worker sends a reset, and discards what arrives until the peer has acknowledged that.

use pgaa_locks::Millis;
use serde::{Deserialize, Serialize};

/// What a socket carries.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Frame<M> {
    Message(M),
    Reset(u64),
    Acknowledgement(u64),
}

#[derive(Debug, PartialEq, Eq)]
pub enum Event<M> {
    /// It replaces any earlier connection.
    Connected,
    Message(M),
    Disconnected,
}

/// One end of a socket.
#[derive(Default)]
pub struct Channel {
    resets: u64,
    /// When the first reset was sent since the channel was last open.
    closed_at: Option<Millis>,
}

impl Channel {
    /// `None` while it carries messages.
    pub fn closed_at(&self) -> Option<Millis> {
        self.closed_at
    }

    /// Returns the frame to send.
    pub fn reset<M>(&mut self, now: Millis) -> Frame<M> {
        self.resets += 1;
        self.closed_at.get_or_insert(now);
        Frame::Reset(self.resets)
    }

    /// Returns the frame to answer with, and what the protocol is told.
    pub fn receive<M>(&mut self, frame: Frame<M>) -> (Option<Frame<M>>, Option<Event<M>>) {
        let is_open = self.closed_at.is_none();
        match frame {
            Frame::Message(message) => (None, is_open.then_some(Event::Message(message))),
            Frame::Reset(number) => (
                Some(Frame::Acknowledgement(number)),
                is_open.then_some(Event::Connected),
            ),
            // Only the last reset's acknowledgement counts. Messages after an older one may have been buffered during
            // this node's whole pause.
            Frame::Acknowledgement(number) => {
                let reopened = self.closed_at.take_if(|_| number == self.resets);
                (None, reopened.map(|_| Event::Connected))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::VecDeque;

    /// A message is the step at which its sender's connection began, and its number on that connection.
    type Numbered = (u64, u32);

    #[derive(Default)]
    struct End {
        channel: Channel,
        sent: VecDeque<Frame<Numbered>>,
        /// The next message, while it is connected.
        next: Option<Numbered>,
        /// The last message on this connection.
        received: Option<Numbered>,
        reset_at: u64,
    }

    impl End {
        fn send(&mut self) {
            if let Some(next) = &mut self.next {
                self.sent.push_back(Frame::Message(*next));
                next.1 += 1;
            }
        }

        fn receive(&mut self, peer: &mut End, step: u64) {
            let Some(frame) = peer.sent.pop_front() else {
                return;
            };
            let (answer, event) = self.channel.receive(frame);
            self.sent.extend(answer);
            match event {
                Some(Event::Connected) => {
                    (self.next, self.received) = (Some((step, 0)), None);
                    self.send();
                }
                Some(Event::Message(message @ (began, number))) => {
                    assert!(began >= self.reset_at, "it is older than a reset");
                    // The first message of a connection replaces all earlier state.
                    assert!(number == 0 || self.received == Some((began, number - 1)));
                    self.received = Some(message);
                }
                Some(Event::Disconnected) | None => {}
            }
        }
    }

    #[test]
    fn after_any_resets_both_ends_connect_and_get_no_stale_message_or_gap() {
        for seed in 0..2000 {
            let (mut random, mut ends) = (fastrand::Rng::with_seed(seed), <[End; 2]>::default());
            ends.iter_mut().for_each(|it| it.next = Some((0, 0)));
            for step in 1..200 {
                ends.swap(0, random.usize(..2));
                let [one, other] = &mut ends;
                match random.u8(..8) {
                    0 if step < 40 => {
                        one.sent.push_back(one.channel.reset(step));
                        (one.next, one.reset_at) = (None, step);
                    }
                    1 | 2 if step < 40 => one.send(),
                    _ => one.receive(other, step),
                }
            }
            let [one, other] = &ends;
            for (sender, receiver) in [(one, other), (other, one)] {
                let (began, count) = sender.next.unwrap();
                let last = count.checked_sub(1).map(|it| (began, it));
                assert_eq!(receiver.received, last, "seed {seed}");
            }
        }
    }
}
