//! Numbers the commits of homes, so that a term can name those that it keeps: see `docs/design/late-commits.md`. It does no I/O.
//!
//! A transaction takes its ticket just before it commits. A commit that depends on another one thus has the higher ticket, but two
//! concurrent ones may reach the WAL in either order.

/// The tickets from `first` up to the next generation's.
#[derive(Clone, Copy, Default)]
struct Generation {
    first: u64,
    /// How many of them belong to transactions that have not ended.
    in_use: u32,
}

#[derive(Default)]
pub struct Tickets {
    next: u64,
    older: Generation,
    current: Generation,
}

#[derive(Clone, Copy)]
pub struct Ticket {
    pub number: u64,
    /// The transactions of all lower tickets had ended when this one was taken.
    pub watermark: u64,
}

impl Tickets {
    pub fn take(&mut self) -> Ticket {
        let number = self.next;
        if self.older.in_use == 0 {
            self.older = std::mem::replace(
                &mut self.current,
                Generation {
                    first: number,
                    in_use: 0,
                },
            );
        }
        self.next += 1;
        self.current.in_use += 1;
        let oldest = if self.older.in_use > 0 {
            self.older
        } else {
            self.current
        };
        Ticket {
            number,
            watermark: oldest.first,
        }
    }

    pub fn release(&mut self, ticket: Ticket) {
        if ticket.number >= self.current.first {
            self.current.in_use -= 1;
        } else {
            self.older.in_use -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_watermark_passes_no_ticket_in_use_and_advances_although_one_always_is() {
        let mut tickets = Tickets::default();
        let mut held = vec![tickets.take()];
        for step in 0..1000_usize {
            let ticket = tickets.take();
            assert!(held.iter().all(|it| it.number >= ticket.watermark));
            assert!(ticket.watermark + 40 > ticket.number, "{step}");
            held.push(ticket);
            if held.len() > 5 {
                tickets.release(held.remove(step * 7 % 3));
            }
        }
        held.into_iter().for_each(|it| tickets.release(it));
        let alone = tickets.take();
        assert_eq!(alone.watermark, alone.number);
    }
}
