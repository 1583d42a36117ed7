//! Tests of restoring a function's own snapshot at another parallelism.

use tidemill::testing::TestStream;
use tidemill::{Collector, DataStream, Pipe, ProcessContext, ProcessFunction, UserError};

use super::RestoreSetup;

/// Counts its records, and emits the count at the end. With `SHARES`, only subtask 0 takes the restored counts.
#[derive(Clone, Default)]
struct Count<const SHARES: bool> {
    is_first: bool,
    count: i64,
}

impl<const SHARES: bool> ProcessFunction<i64> for Count<SHARES> {
    type Out = i64;
    const SHARES_SNAPSHOTS: bool = SHARES;

    fn open(&mut self, subtask: tidemill::Subtask) -> Result<(), UserError> {
        self.is_first = subtask.index == 0;
        Ok(())
    }

    fn process(&mut self, _: i64, _: &mut ProcessContext<'_>, _: &mut Collector<i64>) -> Result<(), UserError> {
        self.count += 1;
        Ok(())
    }

    fn snapshot(&self) -> Result<Option<Vec<u8>>, UserError> {
        Ok(Some(serde_json::to_vec(&self.count)?))
    }

    fn restore(&mut self, snapshots: Vec<Vec<u8>>) -> Result<(), UserError> {
        for snapshot in snapshots.iter().filter(|_| self.is_first || !SHARES) {
            self.count += serde_json::from_slice::<i64>(snapshot)?;
        }
        Ok(())
    }

    fn finish(&mut self, _: &mut ProcessContext<'_>, out: &mut Collector<i64>) -> Result<(), UserError> {
        out.emit(self.count);
        Ok(())
    }
}

fn counted<const SHARES: bool>(numbers: TestStream<i64>, parallelism: u32) -> DataStream<impl Pipe<Out = i64>> {
    numbers.rebalance_to(parallelism).process(Count::<SHARES>::default()).uid("count")
}

#[test]
fn function_with_a_snapshot_is_rescaled_only_if_it_shares() {
    for parallelism in [(1, 3), (2, 3), (3, 1)] {
        let setup = RestoreSetup::new(("heap", "heap"), parallelism);
        let mut before = setup.before(|numbers| counted::<false>(numbers, parallelism.0));
        before.push((0..10).map(|number| (number, number)));
        setup.save(before);

        let refusal = setup.after(&[], |numbers| counted::<false>(numbers, parallelism.1)).refused();
        let change = format!("cannot change the parallelism from {} to {}", parallelism.0, parallelism.1);
        assert!(refusal.contains(&change) && refusal.contains("SHARES_SNAPSHOTS"), "{refusal}");

        let mut after = setup.after(&[], |numbers| counted::<true>(numbers, parallelism.1));
        after.job.end_input(&after.input).unwrap();
        assert_eq!(after.records().iter().sum::<i64>(), 10);
    }
}
