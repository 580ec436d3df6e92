use super::*;
use crate::mesh::fuzz::mutate;
use crate::mesh::wire::{self, Subject};
use fastrand::Rng;

const TABLE: u32 = 20_000;

struct Fixture {
    directory: Directory,
    spool: Spool,
    tables: Dictionary,
}

impl Fixture {
    fn new(name: &str) -> Result<Fixture> {
        let path = std::env::temp_dir().join(format!("pgaa-spool-{}-{name}", std::process::id()));
        let (directory, mut tables) = (Directory::new(path, |_| ()), Dictionary::default());
        tables.note(TABLE, &wire::data_message(&[b"R\0", &TABLE.to_be_bytes()]));
        Ok(Fixture {
            spool: Spool::open(directory.clone(), 0)?,
            directory,
            tables,
        })
    }

    /// A transaction with a row of 10 kB at each of these positions.
    fn rows(&self, positions: impl IntoIterator<Item = u64>) -> Result<Transaction> {
        self.extended(Transaction::default(), positions)
    }

    fn extended(
        &self,
        mut transaction: Transaction,
        positions: impl IntoIterator<Item = u64>,
    ) -> Result<Transaction> {
        for position in positions {
            let mut row = wire::data_message(&[b"I\0", &TABLE.to_be_bytes(), &[7; 10_000]]);
            row[1..9].copy_from_slice(&position.to_be_bytes());
            transaction.add(&row, &self.tables, &self.directory)?;
        }
        Ok(transaction)
    }

    fn commit_each(&mut self, positions: impl IntoIterator<Item = u64>) -> Result<()> {
        positions.into_iter().try_for_each(|position| {
            self.spool.append(self.rows([position])?, position)?;
            self.spool.write()
        })
    }

    fn restart(&mut self) -> Result<u64> {
        self.spool = Spool::open(self.directory.clone(), 0)?;
        Ok(self.spool.stored().end)
    }

    /// The positions of the rows, which must follow their one description.
    fn read_after(&self, start: u64) -> Result<Vec<u64>> {
        let (mut cursor, mut output) = (Cursor::after(start), Vec::new());
        while !cursor.is_at_end(&self.spool) {
            cursor.read(&self.spool, &mut output)?;
        }
        let mut rest = &output[..];
        let mut messages = std::iter::from_fn(|| Some(wire::split_message(&mut rest)?.1));
        assert_eq!(
            messages.next().map(Subject::of),
            Some(Subject::Description(TABLE))
        );
        Ok(messages.map(wire::position_of).collect())
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        let _ = self.directory.remove();
    }
}

#[test]
fn a_worker_begins_anywhere_in_recycled_segments() -> Result<()> {
    let mut it = Fixture::new("recycled")?;
    it.commit_each(1..=1000)?;
    it.spool.release(900)?;
    it.commit_each(990..=1300)?;
    assert_eq!(it.restart()?, 1300);
    assert_eq!(it.read_after(950)?, Vec::from_iter(951..=1300));
    assert!(it.read_after(10).is_err(), "the first segment is gone");
    Ok(())
}

#[test]
fn what_follows_a_torn_frame_never_returns() -> Result<()> {
    let mut it = Fixture::new("torn")?;
    it.commit_each([10, 20, 30])?;
    it.spool.file.write_all_at(&[0], 15_000)?;
    assert!(it.read_after(0).is_err());
    assert_eq!(it.restart()?, 10);
    it.commit_each([15])?;
    assert_eq!((it.restart()?, it.read_after(0)?), (15, vec![10, 15]));
    Ok(())
}

#[test]
fn a_large_transaction_follows_those_that_passed_it_without_its_rollbacks() -> Result<()> {
    let mut it = Fixture::new("large")?;
    let (mut changes, _unfinished) = (it.rows(1..100)?, it.rows(1..=200)?);
    for (savepoints, next) in [([90, 1], 100..200), ([150, 160], 200..201)] {
        savepoints
            .into_iter()
            .try_for_each(|position| changes.truncate(position))?;
        while changes.shrink() {}
        changes = it.extended(changes, next)?;
    }
    assert_eq!(changes.first_position(), Some(100));
    it.commit_each([300])?;
    let mut commit = it.rows([0])?;
    commit.adopt(changes);
    it.spool.append(commit, 400)?;
    it.spool.write()?;
    it.restart()?;
    assert_eq!(
        it.read_after(0)?,
        Vec::from_iter([300, 0].into_iter().chain(100..150).chain([200]))
    );
    while it.spool.release(400)? {}
    assert_eq!(
        fs::read_dir(it.directory.large_path(0).with_file_name(""))?.count(),
        1
    );
    Ok(())
}

#[test]
fn the_rollbacks_in_a_frame_of_0_4_0_are_skipped() -> Result<()> {
    let mut it = Fixture::new("undone")?;
    let (rows, end) = (it.rows(1..=5)?, Extent { end: 9, commit: 0 }.to_bytes());
    let head = [0, 0, 1, 2, 4].map(u64::to_be_bytes).concat();
    let frame = [&end, &head[..], rows.tail()].concat();
    let header = it.spool.chain.header(&[&frame]);
    it.spool
        .file
        .write_all_at(&[&header, &frame[..]].concat(), 0)?;
    assert_eq!((it.restart()?, it.read_after(0)?), (9, vec![1, 4, 5]));
    Ok(())
}

#[test]
fn exactly_the_frames_before_any_damage_are_read() -> Result<()> {
    let it = Fixture::new("damaged")?;
    let path = it.directory.partial_path(0);
    for seed in 0..2_000 {
        let (mut random, mut chain) = (Rng::with_seed(seed), Chain::new(seed));
        let (mut file, mut written) = (Vec::new(), Vec::new());
        for _ in 0..6 {
            let content = vec![random.u8(..2); random.usize(1..12)];
            file.extend(chain.header(&[&content]).iter().chain(&content));
            written.push((file.len(), content));
        }
        let damaged = mutate(&mut random, &file);
        fs::write(&path, &damaged)?;
        written.retain(|(end, _)| damaged.starts_with(&file[..*end]));

        let (mut frames, mut read) = (frame::Frames::open(&path, Chain::new(seed))?, Vec::new());
        while let Some(content) = frames.next(damaged.len() as u64)? {
            read.push((frames.offset as usize, content));
        }
        assert_eq!(read, written, "seed {seed}");
    }
    Ok(())
}

#[test]
fn a_malformed_head_is_refused_or_accounts_for_all_bytes() {
    let frame = [0, 8, 1, 2, 4, 7, 7].map(u64::to_be_bytes).concat();
    let accepted = (0..5_000).filter_map(|seed| {
        let damaged = mutate(&mut Rng::with_seed(seed), &frame);
        let (head, tail) = transaction::Head::split(&damaged)?;
        let bytes = 24 + 16 * head.undone.len() + head.opening.len() + tail.len();
        assert_eq!(bytes, damaged.len(), "seed {seed}");
        Some(())
    });
    assert!((100..4_900).contains(&accepted.count()));
}
