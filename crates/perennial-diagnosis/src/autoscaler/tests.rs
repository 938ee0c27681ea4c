//! The autoscaler in a closed loop with a simulated job.

mod model;

use perennial_test_seeds::seeds;
use perennial_types::metrics::{ASSIGNED_SPLITS, PENDING_RECORDS};
use perennial_types::{MaxParallelism, ShipStrategy};

use self::model::Model;
use super::*;

/// A case, how it differs, and the outcome: parallelism, number of rescales, and the kind of the last evaluation.
type Row = (&'static str, fn(&mut Model), [u32; 2], usize, &'static str);

/// Each case has to end the same with one leader and with a new one every minute.
fn check(parallelism: u32, rate: f64, rows: &[Row]) {
    for (name, change, expected, rescales, kind) in rows {
        for failover_period in [u64::MAX, 60] {
            let mut model = Model::new();
            model.set_parallelism(parallelism);
            model.rate = rate;
            model.failover_period = failover_period;
            change(&mut model);
            model.run(899);
            let report = model.report();
            let outcome = (model.parallelism(), model.requests.len(), report.current.as_ref().unwrap().kind.as_str());
            assert_eq!(outcome, (*expected, *rescales, *kind), "{name}, period {failover_period}: {report:#?}");
        }
    }
}

fn slow_source(model: &mut Model, splits: u32) {
    model.cost_ms = [0.9, 0.1];
    model.splits = splits;
}

fn separate_slots(model: &mut Model) {
    model.job.graph.vertices[1].slot_sharing_group = "other".to_owned();
}

fn without(model: &mut Model, gauge: &str) {
    model.gauges.retain(|name| *name != gauge);
}

#[test]
fn an_overloaded_job_is_scaled_up() {
    check(
        2,
        2400.0,
        &[
            ("one group", |_| {}, [4, 4], 1, "balanced"),
            ("within the boundaries", |it| it.rate = 1800.0, [2, 2], 0, "balanced"),
            ("unknown backlog", |it| without(it, PENDING_RECORDS), [3, 3], 1, "balanced"),
            ("two vertices in one slot", |it| it.cost_ms = [0.4, 0.6], [4, 4], 1, "balanced"),
            ("separate slots, of which the source needs fewer", separate_slots, [1, 4], 2, "balanced"),
            (
                "two groups at once",
                |it| {
                    separate_slots(it);
                    it.cost_ms = [1.0, 1.0];
                },
                [4, 4],
                1,
                "balanced",
            ),
            (
                "a forward edge",
                |it| {
                    separate_slots(it);
                    it.job.graph.edges[0].ship = ShipStrategy::Forward;
                },
                [4, 4],
                1,
                "balanced",
            ),
            (
                "5 subtasks do not divide 12 splits",
                |it| {
                    slow_source(it, 12);
                    it.rate = 3000.0;
                },
                [6, 6],
                1,
                "balanced",
            ),
            ("a source with few splits", |it| it.splits = 2, [2, 4], 1, "balanced"),
            ("a single subtask", |it| it.job.graph.vertices[0].parallelism = 1, [1, 4], 1, "balanced"),
            ("a limited step", |it| it.settings.scale_up_factor_max = 0.4, [3, 3], 1, "balanced"),
            ("a backlog", |it| it.backlog = 300_000.0, [5, 5], 1, "balanced"),
            (
                "an ignored backlog",
                |it| {
                    it.backlog = 300_000.0;
                    it.settings.catch_up_ms = 0;
                },
                [4, 4],
                1,
                "balanced",
            ),
        ],
    );
}

#[test]
fn a_job_is_not_scaled_up_where_that_cannot_help() {
    check(
        2,
        4000.0,
        &[
            ("a hot key", |it| it.hot_key = 0.8, [2, 2], 0, "skewed-key"),
            (
                "the group before a hot key",
                |it| {
                    separate_slots(it);
                    it.hot_key = 0.8;
                    it.cost_ms[0] = 0.5;
                },
                [2, 2],
                0,
                "skewed-key",
            ),
            ("three splits", |it| slow_source(it, 3), [3, 3], 1, "no-splits"),
            (
                "one unreported split",
                |it| {
                    slow_source(it, 1);
                    without(it, ASSIGNED_SPLITS);
                },
                [2, 2],
                0,
                "no-splits",
            ),
            ("a slow server", |it| it.has_slow_server = true, [2, 2], 2, "ineffective"),
            ("three slots", |it| it.slots = 3, [3, 3], 1, "no-slots"),
            ("slots that never come", |it| it.gives_up = true, [2, 2], 1, "failed"),
            ("the option", |it| it.settings.parallelism_max = 3, [3, 3], 1, "max-parallelism"),
            (
                "the key groups",
                |it| it.job.graph.vertices[1].max_parallelism = MaxParallelism::new(2).unwrap(),
                [2, 2],
                0,
                "max-parallelism",
            ),
            ("no progress", |it| it.cost_ms[1] = 1e9, [2, 2], 0, "stalled"),
            ("no checkpoints", |it| it.job.takes_checkpoints = false, [2, 2], 0, "no-checkpoints"),
            ("advisory mode", |it| it.settings.is_scaling = false, [2, 2], 0, "recommendation"),
            ("a restart", |it| it.job.summary.status = JobStatus::Restarting, [2, 2], 0, "waiting"),
        ],
    );
}

#[test]
fn an_ineffective_scale_up_is_undone_every_time_and_remembered_by_the_next_version() {
    let mut model = Model::new();
    (model.rate, model.has_slow_server) = (4000.0, true);
    for hour in 1..=3 {
        model.run(600);
        model.deploy();
        model.run(2400);
        assert_eq!((model.parallelism(), model.requests.len()), ([2, 2], 2 * hour));
        assert_eq!(model.report().current.unwrap().kind, "ineffective");
        model.run(700);
    }
}

#[test]
fn a_scale_up_that_only_seemed_not_to_help_is_repeated() {
    let mut model = Model::new();
    model.rate = 2400.0;
    model.run(300);
    assert_eq!(model.parallelism(), [4, 4]);
    model.cost_ms[1] *= 2.5;
    model.run(900);
    assert!(model.requests.iter().copied().any(undoes_scale_up));
    assert!(model.parallelism()[1] > 4 && model.backlog < model.rate, "{:#?}", model.report());
}

#[test]
fn an_underused_job_is_scaled_down() {
    check(
        8,
        2000.0,
        &[
            ("by at most 60 %", |_| {}, [4, 4], 1, "balanced"),
            (
                "no records",
                |it| {
                    it.rate = 0.0;
                    it.settings.scale_down_factor_max = 1.0;
                },
                [1, 1],
                1,
                "balanced",
            ),
            ("the minimum", |it| it.settings.parallelism_min = 6, [6, 6], 1, "balanced"),
            ("a long interval", |it| it.settings.scale_down_interval_ms = 3_600_000, [8, 8], 0, "waiting"),
        ],
    );
}

#[test]
fn short_changes_of_the_load_cause_no_rescale() {
    let mut model = Model::new();
    // One failover, while the load is low.
    model.failover_period = 1200;
    for (rate, seconds) in [(1200.0, 900), (2400.0, 10), (300.0, 500), (1200.0, 100), (300.0, 500)] {
        model.rate = rate;
        model.run(seconds);
        assert_eq!(model.requests, []);
    }
    model.run(200);
    assert_eq!(model.parallelism(), [1, 1]);
}

#[test]
fn a_restart_begins_the_stabilization_and_the_window_again() {
    let mut model = Model::new();
    model.rate = 2400.0;
    model.run(85);
    model.restart();
    model.run(89);
    assert_eq!(model.requests, []);
    model.run(1);
    assert_eq!(model.requests.len(), 1);
}

#[test]
fn the_layout_of_a_request_id_is_frozen_and_a_new_leader_reads_it() {
    let record = Record {
        at_ms: 0x1234_5678 * 1000,
        vertex: 1,
        from: 2,
        to: 4,
        required: 2400.0,
        capacity: 2000.0,
        is_undo: false,
    };
    assert_eq!(record.encode().to_string(), "a50100011234567800020004451644fa");
    assert_eq!(Record { is_undo: true, ..record }.encode().to_string(), "a50200011234567800020004451644fa");
    let model = Model::new();
    let requests = [RequestId::from_bytes([0; 16]), record.encode(), RequestId::from_bytes([0xff; 16])];
    let reason = "Parallelism 2 to 4: `Count` has to process about 2400 records/s, 120 % of its capacity.";
    assert_eq!(
        Autoscaler::new(model.settings).report(&model.job.graph, &requests).decisions,
        [ScalingDecision::new(record.at_ms, "scale-up", reason.to_owned())]
    );
}

/// With the default options, except for a shorter scale-down interval. The backlog counts as gone below two seconds of input.
#[test]
fn the_job_follows_a_load_that_doubles_and_halves_while_the_leader_fails_every_minute() {
    for seed in seeds(8) {
        let mut model = Model::new();
        model.seed = seed;
        model.noise = 0.2;
        model.settings.scale_down_interval_ms = 60_000;
        model.failover_period = 60;
        let low = 1100.0 + 2000.0 * model.random();
        model.rate = low;
        model.set_parallelism((low / 650.0).ceil() as u32);
        model.run(200);
        for (change, rate) in [2.0 * low, low].repeat(6).into_iter().enumerate() {
            let before = model.requests.len();
            model.rate = rate;
            model.run(120);
            assert!(model.backlog < 2.0 * rate, "seed {seed}, change {change}: {} records", model.backlog);
            let rest = 180.0 + 60.0 * model.random();
            model.run(rest as u64);
            assert!(model.requests.len() - before <= 2, "seed {seed}, change {change}");
            let utilization = rate / 1000.0 / f64::from(model.parallelism()[1]);
            assert!((0.33..0.95).contains(&utilization), "seed {seed}, change {change}: {utilization}");
        }
    }
}
