//! A job with two shuffles on several executors, connected over loopback.

use std::sync::mpsc::Sender;

use super::*;
use crate::{AssignWatermarks, WatermarkSettings};

const WIDTH: u32 = 32;
const RECORDS: u64 = 300;

/// A time, and padding.
type Row = (u64, String);

/// Rows in order, some of them larger than a channel's share of the budget. Then it waits.
struct Rows(u64);

impl Source<Row> for Rows {
    type Split = ();

    fn open(&mut self, _: &RuntimeContext, _: Option<Vec<()>>) -> Result<(), UserError> {
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceOutput<Row>) -> Result<SourceStatus, UserError> {
        if self.0 == RECORDS {
            return Ok(SourceStatus::Wait(Duration::from_secs(3600)));
        }
        self.0 += 1;
        out.records().push((self.0, "x".repeat(if self.0 % 150 == 20 { 500_000 } else { 10 })));
        Ok(SourceStatus::More)
    }

    fn snapshot(&mut self, _: CheckpointId) -> Result<Vec<()>, UserError> {
        Ok(Vec::new())
    }
}

/// Reports its number of rows when the last watermark arrives.
struct Probe {
    watermark: i64,
    rows: u64,
    report: Sender<u64>,
}

impl Output<Row> for Probe {
    fn push(&mut self, batch: &mut Vec<Row>) -> Result<(), TaskError> {
        for (time, _) in batch.drain(..) {
            assert!(time as i64 > self.watermark, "a watermark has overtaken {time}");
            // The last row of each source is ahead of all watermarks.
            self.rows += u64::from(time < RECORDS);
        }
        Ok(())
    }

    fn control(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
        if let ChainEvent::Watermark(watermark) = event {
            self.watermark = *watermark;
            if self.watermark == RECORDS as i64 - 1 {
                self.report.send(self.rows).unwrap();
            }
        }
        Ok(())
    }

    fn finish(&mut self) -> Result<(), TaskError> {
        Ok(())
    }
}

fn two_shuffles(width: u32, report: Sender<u64>) -> ExecutableJob {
    let route = |salt| Route::Hash(Box::new(HashBy(ByOwned::new(move |row: &Row| row.0 + salt))));
    let source = Factory(move |builder: &mut TaskBuilder| {
        let of = builder.state_of(&operator("rows"), "rows")?;
        // More often than the exchanges pass them on.
        let interval = Duration::from_millis(20);
        let settings = WatermarkSettings { out_of_orderness: Some(Duration::ZERO), idleness: None, interval };
        let out = builder.exchange(0, route(0u64))?;
        let out = AssignWatermarks::new(Arc::new(|row: &Row| row.0 as i64), settings, builder.clock(), out);
        let context = builder.runtime_context(of.info.id);
        Ok(Box::new(SourceHead::new(of, Rows(0), &context, builder.counters(), Box::new(out))?) as Box<dyn Head>)
    });
    let middle = Factory(move |builder: &mut TaskBuilder| {
        Ok(Box::new(InputHead::new(builder.exchange(1, route(1))?)) as Box<dyn Head>)
    });
    let last = Factory(move |_: &mut TaskBuilder| {
        let probe = Probe { watermark: i64::MIN, rows: 0, report: report.clone() };
        Ok(Box::new(InputHead::new(Box::new(probe))) as Box<dyn Head>)
    });
    let mut graph = JobGraph::clone(&job(0, &Arc::default()).graph);
    graph.vertices.push(JobVertex { id: VertexId::from_bytes([3; 16]), ..graph.vertices[1].clone() });
    graph.vertices.iter_mut().for_each(|vertex| vertex.parallelism = width);
    graph.edges.push(JobEdge { source: 1, target: 2, ship: ShipStrategy::Hash });
    ExecutableJob { graph: Arc::new(graph), vertices: vec![Arc::new(source), Arc::new(middle), Arc::new(last)] }
}

#[test]
#[ignore = "slow: takes several CPU-seconds"]
fn checkpoints_complete_and_the_last_watermark_follows_all_records() {
    let (report, reports) = channel();
    let running = start_on(4, &two_shuffles(WIDTH, report), &BTreeMap::new(), false);
    (1..=5).for_each(|checkpoint| drop(running.checkpoint(checkpoint)));
    let rows: u64 = (0..WIDTH).map(|_| reports.recv_timeout(PATIENCE).unwrap()).sum();
    assert_eq!(rows, u64::from(WIDTH) * (RECORDS - 1));
    running.cancel();
}
