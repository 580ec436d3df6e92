//! The rows that apply workers will write soon, in the order of their requests. Knows nothing of PostgreSQL.

/// The total size of the queued jobs. A few streams can have their whole distance in it.
const BYTES: usize = 512 << 10;

/// The states of so many of the latest jobs are known.
const STATES: usize = 4096;

/// Identifies a job.
pub type Ticket = u64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Waiting,
    Running,
    /// It has waited for the disk.
    Useful,
    /// The pages were cached, or the worker has reached the row first.
    Needless,
}

#[derive(Clone, Copy)]
pub struct Queue {
    /// A ring, in which each job follows its length.
    bytes: [u8; BYTES],
    /// The offsets in it only grow.
    read: usize,
    written: usize,
    states: [State; STATES],
    /// The tickets of the jobs in the ring.
    first: Ticket,
    next: Ticket,
}

impl Default for Queue {
    fn default() -> Queue {
        Queue {
            bytes: [0; BYTES],
            read: 0,
            written: 0,
            states: [State::Needless; STATES],
            first: 0,
            next: 0,
        }
    }
}

impl Queue {
    /// How many jobs wait, at most.
    pub fn len(&self) -> usize {
        (self.next - self.first) as usize
    }

    /// The oldest jobs make room, so that those of a worker that has ended can't fill it.
    pub fn push(&mut self, job: &[u8]) -> Option<Ticket> {
        let length = u16::try_from(job.len()).ok()?.to_ne_bytes();
        let bytes = length.len() + job.len();
        while self.written + bytes > self.read + BYTES || self.len() == STATES {
            self.remove_first();
        }
        for byte in length.iter().chain(job) {
            self.bytes[self.written % BYTES] = *byte;
            self.written += 1;
        }
        self.states[self.next as usize % STATES] = State::Waiting;
        self.next += 1;
        Some(self.next - 1)
    }

    /// The oldest job that is still wanted. [`Queue::finish`] must follow.
    pub fn take(&mut self) -> Option<(Ticket, Vec<u8>)> {
        while self.len() > 0 {
            let (ticket, content) = (self.first, self.remove_first());
            if let Some(state @ State::Waiting) = self.state(ticket) {
                *state = State::Running;
                return Some((ticket, content.map(|at| self.bytes[at % BYTES]).collect()));
            }
        }
        None
    }

    pub fn finish(&mut self, ticket: Ticket, has_stalled: bool) {
        if let Some(state) = self.state(ticket) {
            *state = if has_stalled {
                State::Useful
            } else {
                State::Needless
            };
        }
    }

    /// The worker has come to the job's row. Returns whether the job has saved it a wait for the disk.
    pub fn withdraw(&mut self, ticket: Ticket) -> bool {
        self.state(ticket)
            .is_some_and(|state| std::mem::replace(state, State::Needless) == State::Useful)
    }

    fn state(&mut self, ticket: Ticket) -> Option<&mut State> {
        (ticket + STATES as u64 >= self.next).then(|| &mut self.states[ticket as usize % STATES])
    }

    /// Returns the offsets of its content.
    fn remove_first(&mut self) -> std::ops::Range<usize> {
        let length = [0, 1].map(|at| self.bytes[(self.read + at) % BYTES]);
        let start = self.read + length.len();
        self.read = start + usize::from(u16::from_ne_bytes(length));
        self.first += 1;
        start..self.read
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_that_its_worker_has_reached_is_skipped() {
        let mut queue = Box::<Queue>::default();
        let tickets = [b"a", b"b", b"c"].map(|job| queue.push(job));
        assert_eq!(tickets, [Some(0), Some(1), Some(2)]);
        assert!(!queue.withdraw(0));
        assert_eq!(queue.take(), Some((1, b"b".to_vec())));
        assert_eq!(queue.take(), Some((2, b"c".to_vec())));
        queue.finish(1, true);
        queue.finish(2, false);
        assert_eq!([1, 2].map(|it| queue.withdraw(it)), [true, false]);
        assert_eq!(queue.take(), None);
    }

    #[test]
    fn a_full_queue_drops_its_oldest_jobs() {
        for (bytes, kept) in [(1, STATES), (9998, BYTES / 10_000)] {
            let (mut queue, count) = (Box::<Queue>::default(), 3 * kept);
            (0..count).for_each(|number| _ = queue.push(&vec![number as u8; bytes]));
            for number in count - kept..count {
                assert_eq!(
                    queue.take(),
                    Some((number as u64, vec![number as u8; bytes]))
                );
            }
            assert_eq!((queue.take(), queue.push(&[0; 70_000])), (None, None));
        }
    }
}
