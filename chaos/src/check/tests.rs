//! A run that passes, and what each change of its evidence does to the verdict.

use perennial::testing::wire::{End, Slice, Task};
use perennial_examples::running_sums::number_of;
use perennial_types::JobStatus;

use super::*;
use crate::evidence::{Answer, Event, Life, Part, Request, Run};
use crate::scenario::Scenario;

fn task(end: End, attempt: u32, restored: Option<u64>) -> What {
    What::Opened(Task {
        end,
        job: "j".into(),
        operator: format!("{end:?}"),
        subtask: 0,
        attempt,
        restored,
        is_wrapper: false,
        wraps_sink: false,
    })
}

fn view(member: &str, epoch: u64, leader: &str) -> What {
    What::View { member: member.into(), cluster: "c".into(), epoch, leader: Some(leader.into()) }
}

fn job(restarts: u32, placement: &str) -> What {
    What::Job { job: "j".into(), status: JobStatus::Running, restarts, placement: vec![placement.into()] }
}

fn request(began_ms: u64, answer: Answer) -> What {
    What::Request(Request { began_us: began_ms * 1000, tries: 1, member: "jm-2".into(), job: "w".into(), answer })
}

fn slice(pause_ms: u64, waited_ms: u64) -> What {
    What::Slice(0, Slice { records: 7, pause_us: pause_ms * 1000, waited_us: waited_ms * 1000 })
}

/// The leader is killed at 1 s. The lines `a`, `b` and `c` are committed with the checkpoints 1, 2 and 3.
fn passing() -> Evidence {
    let prepared = |checkpoint: u64, at: usize| What::Prepared { task: 1, checkpoint, bytes: at..at + 2 };
    let events = [
        (0, view("jm-1", 1, "jm-1")),
        (10, task(End::Source, 0, None)),
        (20, task(End::Sink, 0, None)),
        (30, job(0, "here")),
        (100, What::Phase(Phase::Baseline)),
        (200, slice(10, 1)),
        (300, request(290, Answer::Submitted)),
        (500, prepared(1, 0)),
        (600, What::Committed(0)),
        (900, What::Phase(Phase::Faults)),
        (1000, What::Fault { text: "kill jm-1".into(), may_restart: false }),
        (1040, view("jm-2", 2, "jm-2")),
        (1100, slice(30, 25)),
        (1200, request(1190, Answer::Cancelling)),
        (1300, request(1200, Answer::Cancelled)),
        (1400, prepared(2, 2)),
        (1500, What::Committed(1)),
        (1600, What::Mended(0)),
        (2000, What::Phase(Phase::Drain)),
        (2100, prepared(3, 4)),
        (2200, What::Committed(2)),
        (2300, What::Phase(Phase::Finished)),
    ];
    let text = "about: x\nsteps: [heal]\nexpect: {restarts: 0, elections: 1, processing-pause: 200ms, late: 1s}";
    Evidence {
        run: Run { is_timed: true, ..Run::default() },
        scenario: Scenario::parse("x", text).unwrap(),
        events: events.map(|(ms, what)| Event { us: ms * 1000, what }).to_vec(),
        prepared: "a\nb\nc\n".into(),
        expected: Some("c\nb\na\n".into()),
        parts: None,
        sink: None,
        sink_expected: None,
    }
}

fn add(evidence: &mut Evidence, ms: u64, what: What) {
    evidence.events.push(Event { us: ms * 1000, what });
    evidence.events.sort_by_key(|event| event.us);
}

fn remove(evidence: &mut Evidence, ms: u64) {
    evidence.events.retain(|event| event.us != ms * 1000);
}

fn judged(evidence: &Evidence) -> Judgement {
    judge(evidence, &Timeline::of(evidence))
}

#[test]
fn a_fault_has_the_pauses_and_the_election_that_follow_it() {
    let judgement = judged(&passing());
    assert_eq!(judgement.verdict, Verdict::Pass, "{}", judgement.reason);
    let times = Effect {
        failover_ms: Some(40),
        processing_pause_ms: Some(20),
        output_pause_ms: 900,
        waited_ms: 25,
        ..Effect::default()
    };
    assert_eq!(judgement.faults, [Effect { fault: "kill jm-1".into(), at_ms: 1000, ..times }]);
}

#[test]
fn with_a_driver_a_failover_lasts_from_the_loss_of_the_leader_to_one_that_survives() {
    let lost = |member: &str, epoch| What::View { member: member.into(), cluster: "c".into(), epoch, leader: None };
    let mut evidence = passing();
    evidence.run.has_driver = true;
    add(&mut evidence, 1030, lost("jm-1", 1));
    assert_eq!(judged(&evidence).faults[0].failover_ms, Some(10));
    evidence.events[10].what = What::Fault { text: "kill jm-1, jm-2".into(), may_restart: false };
    add(&mut evidence, 1050, lost("jm-2", 2));
    add(&mut evidence, 1730, view("jm-1", 3, "jm-1"));
    assert_eq!(judged(&evidence).faults[0].failover_ms, Some(700));
}

#[test]
fn every_change_of_the_evidence_has_its_verdict_and_witness() {
    use Verdict::{Fail, Harness, Inconclusive, Pass, Skipped};
    type Change = fn(&mut Evidence);
    let table: &[(Change, Verdict, &str)] = &[
        (|it| remove(it, 2200), Fail, "`c` is lost: this result was pre-committed in checkpoint 3 of sink subtask 0"),
        (|it| it.expected = Some("a\nb\nc\nd\n".into()), Fail, "`d` is lost: no sink pre-committed this result"),
        (|it| it.expected = Some("a\nb\nc\nc\n".into()), Fail, "`c` is lost"),
        (|it| it.prepared = "a\nb\nb\n".into(), Fail, "`b` is duplicated in checkpoint 3"),
        (|it| it.prepared = "a\nx\nc\n".into(), Fail, "`x` is wrong in checkpoint 2"),
        (|it| it.sink = Some("b\nc\na".into()), Pass, ""),
        (|it| it.sink = Some("a\nb\nc\nb\n".into()), Fail, "`b` is duplicated in the sink"),
        (|it| it.sink = Some(String::new()), Fail, "`c` is lost by the sink"),
        (|it| (it.sink, it.sink_expected) = (Some("x\n".into()), Some("x\n".into())), Pass, ""),
        (|it| (it.sink, it.sink_expected) = (Some(String::new()), Some(String::new())), Inconclusive, "in the sink"),
        (
            |it| it.scenario.file.expect.median_processing_pause = "19ms".parse().ok(),
            Fail,
            "median processing pause took 20 ms",
        ),
        (|it| add(it, 1050, view("jm-3", 2, "jm-3")), Fail, "reports jm-3 as the leader in Raft term 2"),
        (|it| add(it, 400, request(390, Answer::Read(Life::Unknown))), Fail, "does not know the job"),
        (|it| add(it, 400, request(390, Answer::Read(Life::Cancelled))), Fail, "never requested"),
        (|it| add(it, 400, request(390, Answer::SubmittedAgain("v".into()))), Fail, "a second job, v"),
        (|it| add(it, 1350, request(1310, Answer::Read(Life::Alive))), Fail, "shows the job as active"),
        (|it| add(it, 1350, request(1290, Answer::Read(Life::Alive))), Pass, ""),
        (|it| add(it, 1250, request(1100, Answer::Read(Life::Cancelled))), Pass, ""),
        (|it| add(it, 1700, task(End::Sink, 1, Some(1))), Fail, "resumes from checkpoint 1, although checkpoint 2"),
        (
            |it| it.events[19].what = What::Prepared { task: 1, checkpoint: 2, bytes: 4..6 },
            Fail,
            "checkpoint 2 after checkpoint 2",
        ),
        (|it| add(it, 1700, job(1, "here")), Fail, "the job restarts after kill jm-1"),
        (
            |it| add(it, 1700, job(0, "there")),
            Fail,
            "a task was redeployed after kill jm-1, although tasks should have kept running: there",
        ),
        (|it| it.events[19..].iter_mut().for_each(|event| event.us += 40_000_000), Pass, ""),
        (|it| add(it, 1700, view("jm-3", 3, "jm-3")), Fail, "the leader changed 2 times"),
        (
            |it| add(it, 1700, slice(211, 0)),
            Fail,
            "a processing pause took 201 ms after the fault `kill jm-1`; the limit is 200 ms",
        ),
        (|it| add(it, 1700, slice(0, 1001)), Fail, "delay at the source took 1001 ms"),
        (|it| (add(it, 1700, slice(500, 0)), it.run.is_timed = false).0, Pass, ""),
        (|it| remove(it, 1040), Inconclusive, "not tested: leader changes: 1 (0)"),
        (|it| it.events.retain(|event| !matches!(event.what, What::Request(_))), Inconclusive, "0 requests"),
        (|it| remove(it, 2300), Harness, "is incomplete"),
        (|it| it.expected = None, Harness, "is incomplete"),
        (|it| add(it, 2400, What::Stopped(Stop::Failed("waited".into()))), Fail, "waited"),
        (|it| it.events = vec![Event { us: 0, what: What::Stopped(Stop::Skipped("root".into())) }], Skipped, "root"),
    ];
    for (row, (change, verdict, reason)) in table.iter().enumerate() {
        let mut evidence = passing();
        change(&mut evidence);
        let judgement = judged(&evidence);
        assert!(judgement.verdict == *verdict && judgement.reason.contains(reason), "row {row}: {judgement:?}");
    }
}

#[test]
fn a_pause_of_commits_counts_only_while_no_fault_lasts() {
    // The fault begins at 1000 ms, and the next commit is at 1500 ms.
    for (mended_ms, reason) in
        [(1600, ""), (1200, ""), (1100, "starting at 1.100 s, nothing was committed for 400 ms; the limit is 300 ms")]
    {
        let mut evidence = passing();
        evidence.scenario.file.expect.commit_pause = "300ms".parse().ok();
        remove(&mut evidence, 1600);
        add(&mut evidence, mended_ms, What::Mended(0));
        assert_eq!(judged(&evidence).reason, reason);
    }
}

#[test]
fn a_leader_under_whom_nothing_is_committed_for_long_is_found() {
    let mut evidence = passing();
    add(&mut evidence, 1700, view("jm-3", 3, "jm-3"));
    evidence.events.iter_mut().filter(|event| event.us > 2_000_000).for_each(|event| event.us += 40_000_000);
    assert_eq!(judged(&evidence).reason, "no new results are committed within 30 s after jm-3 took over at 1.700 s");
}

#[test]
fn lines_of_files_are_expected_up_to_the_highest_number_of_their_subtask() {
    let line = |key: u64| format!("{key},1,{}", number_of(key));
    for (lines, reason) in [
        (vec![line(0), line(2), line(4), line(1)], String::new()),
        (vec![line(0), line(4)], format!("`{}` is lost", line(2))),
        (vec![line(1), line(1)], format!("`{}` is duplicated in part-0", line(1))),
        (vec!["1,1,0".to_owned()], "`1,1,0` is wrong in part-0: no run without faults produces this line".to_owned()),
    ] {
        let evidence =
            Evidence { parts: Some(vec![Part { name: "part-0".into(), lines: lines.join("\n") }]), ..passing() };
        assert_eq!(judged(&evidence).reason, reason);
    }
}

#[test]
fn files_that_lack_their_end_fail() {
    let lines = format!("0,1,{}\n1,1,{}\n", number_of(0), number_of(1));
    for (records, reason) in [(2, ""), (3, "the output files have 2 lines for 3 input records")] {
        let mut evidence =
            Evidence { parts: Some(vec![Part { name: "part-0".into(), lines: lines.clone() }]), ..passing() };
        add(&mut evidence, 1800, What::FilesInput(records));
        assert_eq!(judged(&evidence).reason, reason);
    }
}

#[test]
fn a_fault_explains_restarts_until_the_cluster_is_whole() {
    let mut evidence = passing();
    evidence.scenario.file.expect.restarts = None;
    evidence.events[10].what = What::Fault { text: "kill tm-1".into(), may_restart: true };
    add(&mut evidence, 1800, job(1, "there"));
    assert_eq!(judged(&evidence).verdict, Verdict::Pass);
    add(&mut evidence, 1700, What::Whole);
    assert_eq!(
        judged(&evidence).reason,
        "at 1.800 s the job restarts after kill tm-1, although its tasks should have kept running"
    );
}

#[track_caller]
fn assert_verdict(evidence: &Evidence, verdict: Verdict, reason: &str) {
    let judgement = judged(evidence);
    assert!(judgement.verdict == verdict && judgement.reason.contains(reason), "{judgement:?}");
}

#[test]
fn every_fault_of_a_driver_must_be_observed() {
    let mut evidence = passing();
    add(&mut evidence, 1001, What::Claimed("kill jm-1".into()));
    add(&mut evidence, 1002, What::Claimed("kill jm-3".into()));
    add(&mut evidence, 1003, What::Confirmed(0));
    assert_verdict(&evidence, Verdict::Inconclusive, "`kill jm-3` had no visible effect");
    add(&mut evidence, 1004, What::Confirmed(1));
    assert_verdict(&evidence, Verdict::Pass, "");
}

#[test]
fn a_wrapped_sink_must_be_read() {
    let mut evidence = passing();
    let What::Opened(sink) = &mut evidence.events[2].what else { panic!("not a task") };
    sink.wraps_sink = true;
    assert_verdict(&evidence, Verdict::Inconclusive, "--committed");
    evidence.sink = Some("a\nb\nc\n".into());
    assert_verdict(&evidence, Verdict::Pass, "");
}

/// A user's job whose executor is killed at 1 s, and which restores checkpoint 1.
fn restored() -> Evidence {
    let mut evidence = passing();
    evidence.run.has_user_job = true;
    evidence.events[10].what = What::Fault { text: "kill tm-1".into(), may_restart: true };
    [400, 650].into_iter().for_each(|ms| add(&mut evidence, ms, slice(10, 1)));
    add(&mut evidence, 1050, task(End::Sink, 1, Some(1)));
    add(&mut evidence, 1060, What::Recommitted(0));
    evidence
}

#[test]
fn only_a_finished_run_is_inconclusive_for_an_untested_rule() {
    let mut evidence = passing();
    assert!(!judged(&evidence).is_untested);
    remove(&mut evidence, 1040);
    assert!(judged(&evidence).is_untested);
    add(&mut evidence, 2400, What::Stopped(Stop::Inconclusive("interrupted".into())));
    assert!(!judged(&evidence).is_untested);
}

#[test]
fn a_pass_says_what_it_has_exercised() {
    let mut evidence = Evidence { sink: Some("a\nb\nc\n".into()), ..restored() };
    let notes = [
        "exercised: 1 restore, 0 aborted transactions, 1 repeated commit",
        "NOT tested: that the sink publishes output only on commit; to test it, run the scenario `job-recovery`",
    ];
    assert_eq!(judged(&evidence).notes, notes);
    assert_eq!(judged(&evidence).caveat(), " (partial)");
    evidence.scenario.file.expect.recovery = true;
    add(&mut evidence, 2110, What::Prepared { task: 1, checkpoint: 4, bytes: 0..0 });
    assert_verdict(&evidence, Verdict::Inconclusive, "0 aborted transactions");
    add(&mut evidence, 2120, What::Prepared { task: 1, checkpoint: 5, bytes: 0..2 });
    assert_verdict(&evidence, Verdict::Pass, "");
    assert_eq!(judged(&evidence).caveat(), "");
}

#[test]
fn a_failure_names_the_fault_the_likely_cause_and_the_exception() {
    let mut evidence = Evidence { prepared: "a\na\nb\n".into(), sink: Some("a\na\nb\n".into()), ..restored() };
    add(&mut evidence, 1300, What::Fault { text: "kill jm-2".into(), may_restart: false });
    add(&mut evidence, 1310, What::Exception("map: old".into()));
    add(&mut evidence, 1320, What::Exception("sink: no\nfile".into()));
    let [fault, cause, exception] = judged(&evidence).notes.try_into().unwrap();
    assert_eq!(
        fault,
        "the last fault that hit a task before the first wrong or duplicate result: kill tm-1, at 1.000 s"
    );
    assert!(cause.starts_with("likely cause: the job keeps state outside checkpoints"), "{cause}");
    assert_eq!(exception, "the job's last exception, at 1.320 s: sink: no file");
    evidence.prepared = passing().prepared;
    assert!(judged(&evidence).notes[0].starts_with("likely cause: the sink publishes before the commit"));
}

#[test]
fn rare_results_pass_if_one_follows_a_fault() {
    let mut evidence = Evidence { expected: Some("a\nc\n".into()), ..passing() };
    evidence.events[15].what = What::Prepared { task: 1, checkpoint: 2, bytes: 0..0 };
    evidence.events[19..].iter_mut().for_each(|event| event.us += 40_000_000);
    assert_verdict(&evidence, Verdict::Fail, "no new results");
    evidence.run.has_user_job = true;
    assert_verdict(&evidence, Verdict::Pass, "");
    evidence.events[19].what = What::Prepared { task: 1, checkpoint: 3, bytes: 0..0 };
    evidence.expected = Some("a\n".into());
    assert_verdict(&evidence, Verdict::Inconclusive, "results after a fault");
}

#[test]
fn the_comparison_applies_to_the_results_and_the_sink() {
    let mut evidence = Evidence {
        prepared: "a\nb\nb\n".into(),
        expected: Some("a\nb\n".into()),
        sink: Some("a\na\nb\n".into()),
        ..passing()
    };
    evidence.run.comparison.at_least_once = true;
    assert_verdict(&evidence, Verdict::Pass, "");
    assert_eq!(judged(&evidence).findings[1].rule, "each line is in the sink at least once");
    evidence.sink = Some("a\na\n".into());
    assert_verdict(&evidence, Verdict::Fail, "`b` is lost by the sink");
}

#[test]
fn a_users_check_replaces_the_reference() {
    for (rejection, sink, verdict, reason) in [
        (None, "a\nb\nc\n", Verdict::Pass, ""),
        (None, "a\nb\n", Verdict::Fail, "`c` is lost by the sink"),
        (Some("too few".to_owned()), "a\nb\nc\n", Verdict::Fail, "--check rejects the results: too few"),
    ] {
        let mut evidence = Evidence { expected: Some("x\n".into()), sink: Some(sink.into()), ..passing() };
        add(&mut evidence, 2400, What::Checked { rejection });
        assert_verdict(&evidence, verdict, reason);
    }
}

#[test]
fn a_sql_job_is_judged_by_its_final_rows_and_its_tables() {
    let mut evidence = Evidence { prepared: "+\n-\n+\n".into(), expected: Some("\n".into()), ..passing() };
    evidence.run = Run { is_sql: true, has_user_job: true, untested: vec!["the sink `t`".into()], ..evidence.run };
    assert_verdict(&evidence, Verdict::Pass, "");
    assert!(judged(&evidence).notes.contains(&"NOT tested: the sink `t`".to_owned()));
    (evidence.sink_expected, evidence.sink) = (Some("a\n".into()), Some("a\na\n".into()));
    assert_verdict(&evidence, Verdict::Fail, "`a` is duplicated in the sink");
    assert!(judged(&evidence).notes[0].contains("'sink.delivery-guarantee' = 'exactly-once'"));
    evidence.prepared = "+\n+\n+\n".into();
    assert_verdict(&evidence, Verdict::Fail, "is duplicated in checkpoint 2");
}

#[test]
fn a_gap_at_a_sink_is_a_pause_only_in_a_steady_flow() {
    let results = |records, pause_ms: u64| What::Slice(1, Slice { records, pause_us: pause_ms * 1000, waited_us: 0 });
    // The gap begins at 900 ms. A checkpoint passes from 1400 to 1500 ms.
    for (job, baseline, records, gap_ms, pause_ms) in [
        ("windows", &[800][..], 100, 450, 20),
        ("sparse", &[300, 550, 800], 1, 450, 20),
        ("without results for a while", &[300, 550, 800], 100, 900, 20),
        ("stalled", &[300, 550, 800], 100, 450, 440),
    ] {
        let mut evidence = restored();
        baseline.iter().for_each(|ms| add(&mut evidence, *ms, results(records, 10)));
        add(&mut evidence, 900 + gap_ms, results(records, gap_ms));
        let judgement = judged(&evidence);
        assert_eq!(judgement.faults[0].processing_pause_ms, Some(pause_ms), "{job}");
        assert_eq!(judgement.verdict, if pause_ms > 200 { Verdict::Fail } else { Verdict::Pass }, "{job}");
    }
}

#[test]
fn without_a_steady_flow_only_the_pause_of_commits_is_known() {
    let mut evidence = restored();
    remove(&mut evidence, 400);
    let judgement = judged(&evidence);
    assert_eq!((judgement.verdict, judgement.caveat()), (Verdict::Pass, " (partial)"));
    assert_eq!(judgement.faults[0].processing_pause_ms, None);
    let json = serde_json::to_value(&judgement.faults[0]).unwrap();
    assert_eq!((&json["processing-pause-ms"], &json["processing-pause-measured"]), (&0.into(), &false.into()));
    evidence.scenario.file.expect.output_pause = "800ms".parse().ok();
    assert_verdict(&evidence, Verdict::Fail, "an output pause took 900 ms");
}

#[test]
fn the_table_and_the_notes_of_a_sql_job_have_the_same_counts() {
    let rows = || Some("\n\n\n".to_owned());
    let mut evidence = Evidence { prepared: "+\n+\n+\n".into(), expected: rows(), sink: rows(), ..restored() };
    (evidence.run.is_sql, evidence.scenario.file.expect.recovery) = (true, true);
    add(&mut evidence, 2110, What::Prepared { task: 1, checkpoint: 4, bytes: 0..0 });
    let judgement = judged(&evidence);
    assert!(judgement.findings.iter().any(|it| judgement.notes[0] == format!("exercised: {}", it.seen)));
    assert_eq!(judgement.caveat(), " (partial)");
}

#[test]
fn an_overwritten_or_missing_upsert_fails() {
    for (rows, verdict, reason) in [
        (vec![(0, 1000), (1, 500)], Verdict::Pass, ""),
        (vec![(0, 731), (1, 500)], Verdict::Fail, "`0,731` is wrong in the upsert table"),
        (vec![(0, 1000)], Verdict::Fail, "`1,500` is lost"),
    ] {
        let mut evidence = passing();
        add(&mut evidence, 2250, What::UpsertTable { records: 1500, rows });
        assert_verdict(&evidence, verdict, reason);
        add(&mut evidence, 1700, What::StaleUpsert { key: 0 });
        assert_verdict(&evidence, Verdict::Fail, reason);
    }
}
