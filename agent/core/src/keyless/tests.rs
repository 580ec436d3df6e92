//! Comparisons and repairs of tables in memory.

use super::*;
use futures_util::FutureExt;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

#[derive(Default)]
struct Mesh {
    counts: Mutex<Vec<BTreeMap<u64, u64>>>,
    /// The last node gets one of these rows at each fence.
    late: Mutex<Vec<u64>>,
    scans: AtomicUsize,
}

fn hash(number: u64) -> u64 {
    number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 1
}

impl Mesh {
    fn new(rows: u64) -> Mesh {
        let counts = vec![(0..rows).map(|number| (hash(number), 1)).collect(); 3];
        Mesh {
            counts: Mutex::new(counts),
            ..Mesh::default()
        }
    }

    fn set(&self, number: u64, counts: [u64; 3]) {
        for (node, count) in self.counts.lock().unwrap().iter_mut().zip(counts) {
            node.insert(hash(number), count);
        }
    }

    fn different(&self) -> BTreeMap<u64, Vec<u64>> {
        compare_keyless(self)
            .now_or_never()
            .unwrap()
            .unwrap()
            .different
    }

    fn repair_from(&self, chosen: Option<usize>) {
        repair_keyless(self, &self.different(), chosen)
            .now_or_never()
            .unwrap()
            .unwrap();
    }
}

impl KeylessTable for Mesh {
    fn nodes(&self) -> usize {
        3
    }

    async fn buckets(
        &self,
        node: usize,
        query: &BucketQuery,
    ) -> Result<BTreeMap<u64, Bucket>, ComparisonFailure> {
        self.scans
            .fetch_add(usize::from(node == 0), Ordering::Relaxed);
        let mut buckets: BTreeMap<u64, Bucket> = BTreeMap::new();
        for (&hash, &rows) in &self.counts.lock().unwrap()[node] {
            if rows > 0
                && query
                    .parents
                    .binary_search(&(hash >> query.parent_shift))
                    .is_ok()
            {
                buckets.entry(hash >> query.shift).or_default().add(Bucket {
                    rows,
                    sum: hash.wrapping_mul(rows),
                });
            }
        }
        Ok(buckets)
    }

    async fn contents(
        &self,
        _: usize,
        hashes: &[u64],
    ) -> Result<BTreeMap<u64, RowValues>, ComparisonFailure> {
        Ok(hashes
            .iter()
            .take(1)
            .map(|hash| (*hash, RowValues::new()))
            .collect())
    }

    async fn repair(&self, node: usize, orders: Vec<CountRepair>) -> Result<(), ComparisonFailure> {
        self.counts.lock().unwrap()[node]
            .extend(orders.iter().map(|order| (order.hash, order.right)));
        Ok(())
    }

    async fn fence(&self) -> Result<(), ComparisonFailure> {
        let arrived = self.late.lock().unwrap().pop();
        self.counts.lock().unwrap()[2].extend(arrived.map(|number| (hash(number), 1)));
        Ok(())
    }
}

#[test]
fn duplicates_count_and_late_rows_do_not() {
    let mesh = Mesh::new(100);
    mesh.set(1, [2, 0, 2]);
    mesh.set(2, [70_000, 70_000, 70_001]);
    mesh.set(3, [1, 1, 0]);
    *mesh.late.lock().unwrap() = vec![3, 4, 5];
    let expected = [
        (hash(1), vec![2, 0, 2]),
        (hash(2), vec![70_000, 70_000, 70_001]),
    ];
    assert_eq!(mesh.different(), expected.into());
}

#[test]
fn thousands_of_differences_take_four_scans() {
    let mesh = Mesh::new(20_000);
    (0..5_000).for_each(|number| mesh.set(number, [1, 0, 1]));
    assert_eq!(mesh.different().len(), 5_000);
    assert_eq!(mesh.scans.into_inner(), 4);
}

#[test]
fn a_majority_decides_unless_a_node_is_chosen() {
    let mesh = Mesh::new(0);
    mesh.set(1, [0, 2, 2]);
    mesh.set(2, [0, 1, 2]);
    mesh.repair_from(None);
    assert_eq!(mesh.different(), [(hash(2), vec![0, 1, 2])].into());
    mesh.set(3, [1, 0, 1]);
    mesh.repair_from(Some(1));
    let expected = BTreeMap::from([(hash(1), 2), (hash(2), 1), (hash(3), 0)]);
    assert_eq!(mesh.counts.into_inner().unwrap(), vec![expected; 3]);
}
