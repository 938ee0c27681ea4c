//! The steps of a scenario: short sentences, and blocks of them.

use std::collections::BTreeSet;
use std::fmt;
use std::num::NonZeroU64;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use perennial_cluster::DnsFault;
use serde::de::value::MapAccessDeserializer;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

use super::{Bitrate, Span};

/// What a run does next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    /// Injects a fault and goes on at once. With a time the fault is mended by itself, else by `heal`.
    Fault(Fault, Option<Span>),
    /// A fault that is skipped if it has no target.
    Try(Box<Step>),
    /// Mends the faults of these processes.
    Start(Target),
    /// Lets the bytes arrive that were held on the way from the first to the second.
    Release(Target, Target),
    /// Mends every fault, and waits until the cluster is whole.
    Heal,
    /// These processes are lost for good.
    Forget(Target),
    /// Starts a process that has to end with an error.
    Refused(Target),
    /// Deletes all data of stopped JobManagers.
    Wipe(Target),
    Wait(Condition),
    Sleep(Span),
    Let(String, Target),
    /// A script that has to succeed.
    Sh(String),
    /// A script that is repeated until it succeeds.
    Until(String),
    /// The leader aborts when it reaches this point for the n-th time.
    Arm(String, u64),
    /// Processes start from the released binary from now on, or from today's.
    Use {
        released: bool,
    },
    Repeat(u64, Vec<Step>),
    /// One of these, by the seed.
    Any(Vec<Step>),
}

/// What is done to a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Fault {
    Kill(Target),
    Stop(Target),
    Pause(Target),
    /// Lets processes run only part of the time.
    Throttle(Target),
    PowerOff(Target),
    /// Kills the machines of TaskManagers, which return with other IP addresses.
    Readdress(Target),
    Disk(Target, DiskFault),
    /// Corrupts the files with job state.
    Damage(Target),
    Dns(Target, DnsFault),
    /// Kills JobManagers, and runs those of another cluster at their addresses.
    Foreign(Target),
    /// Sets clocks so many seconds ahead.
    Skew(Target, i64),
    Network {
        from: Target,
        to: Target,
        link: Link,
        is_mutual: bool,
    },
    /// Waits for the JobManager that aborts at an armed point.
    Crash,
    /// Stops the job with a savepoint, and starts it from there with this parallelism.
    Resubmit(u32),
    /// Applies a changed job file. The rollout runs beside the next steps.
    Deploy(Change),
    /// Sets the records per second of the input.
    Rate(NonZeroU64),
    /// A script.
    Do(String),
    /// A script that runs beside the next steps, and may fail.
    Background(String),
    /// The person at the terminal does something.
    Ask(String),
}

/// A change of the job file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    /// A new version with the same results.
    Upgrade,
    /// A version whose tasks fail when they open.
    Broken,
    /// An upgrade that `perennial deployment abort` follows at once.
    Aborted,
    /// `perennial deployment rollback`, unless only one version has been deployed.
    Rollback,
    Parallelism(u32),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DiskFault {
    Full,
    /// Each sync takes so much longer.
    Slow(Duration),
    /// Each sync fails.
    Failing,
    /// A sync fails. Its writes stay readable until the machine reboots, which ends the fault.
    LosingWrites,
}

/// What becomes of bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Link {
    Silent,
    /// Only packets of more than so many bytes are lost.
    SilentAbove(usize),
    /// This percentage of the packets is lost.
    Lossy(u8),
    Reset,
    Slow(Duration),
    /// Each direction has this bandwidth.
    Limited(Bitrate),
}

/// What a step waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Condition {
    /// So many checkpoints that begin from now on are committed.
    Checkpoints(u64),
    /// Somebody leads who is none of these.
    Leader(Option<Target>),
    /// The job runs again, and has restarted since the last fault began.
    Restart,
    /// Output advances, or the health verdict names why it does not.
    Progress,
    /// The health verdict has no problem, except with jobs.
    Healthy,
    /// The sources have no backlog.
    CaughtUp,
    /// Every JobManager that is not down has applied what the leader has applied by now.
    Replicated,
}

/// Whom a step is about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Target {
    Leader,
    Follower,
    Followers,
    JobManager,
    JobManagers,
    TaskManager,
    TaskManagers,
    Machine,
    Machines,
    Executor,
    All,
    /// `jm-2` or `tm-1`.
    Named(String),
    Variable(String),
    Several(Vec<Target>),
}

impl Target {
    /// Whether it may include a TaskManager, given the variables that may.
    pub(super) fn may_be_taskmanager(&self, variables: &BTreeSet<String>) -> bool {
        match self {
            Self::Leader | Self::Follower | Self::Followers | Self::JobManager | Self::JobManagers => false,
            Self::TaskManager | Self::TaskManagers | Self::Machine | Self::Machines | Self::Executor | Self::All => {
                true
            }
            Self::Named(name) => name.starts_with("tm-"),
            Self::Variable(name) => variables.contains(name),
            Self::Several(targets) => targets.iter().any(|target| target.may_be_taskmanager(variables)),
        }
    }
}

const TARGETS: [(&str, Target); 11] = [
    ("leader", Target::Leader),
    ("follower", Target::Follower),
    ("followers", Target::Followers),
    ("jobmanager", Target::JobManager),
    ("jobmanagers", Target::JobManagers),
    ("taskmanager", Target::TaskManager),
    ("taskmanagers", Target::TaskManagers),
    ("machine", Target::Machine),
    ("machines", Target::Machines),
    ("executor", Target::Executor),
    ("all", Target::All),
];

/// A step as the file has it.
#[derive(Debug, Clone)]
pub(super) enum Written {
    Sentence(String),
    Block(Block),
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Block {
    repeat: Option<u64>,
    each: Option<Vec<String>>,
    any: Option<Vec<Written>>,
    steps: Option<Vec<Written>>,
}

/// By hand, because the errors of an untagged enum do not say what is wrong in a block.
impl<'de> Deserialize<'de> for Written {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Either;
        impl<'de> Visitor<'de> for Either {
            type Value = Written;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a step, or a block of steps")
            }

            fn visit_str<E>(self, text: &str) -> Result<Written, E> {
                Ok(Written::Sentence(text.to_owned()))
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Written, A::Error> {
                Block::deserialize(MapAccessDeserializer::new(map)).map(Written::Block)
            }
        }
        deserializer.deserialize_any(Either)
    }
}

/// Also returns the steps that have a time without a unit.
pub(super) fn compile(written: &[Written]) -> Result<(Vec<Step>, Vec<String>)> {
    let mut compiler = Compiler::default();
    Ok((compiler.steps(written, "$it")?, compiler.unitless))
}

#[derive(Default)]
struct Compiler {
    variables: BTreeSet<String>,
    unitless: Vec<String>,
}

impl Compiler {
    /// `it` is the value of the innermost `each`.
    fn steps(&mut self, written: &[Written], it: &str) -> Result<Vec<Step>> {
        let mut compiled = Vec::new();
        for step in written {
            match step {
                Written::Sentence(text) => {
                    let text = text.trim().replace("$it", it);
                    compiled.push(self.sentence(&text).with_context(|| format!("`{text}` is not a valid step"))?);
                }
                Written::Block(Block { repeat: Some(times), each: None, any: None, steps: Some(steps) }) => {
                    compiled.push(Step::Repeat(*times, self.steps(steps, it)?));
                }
                Written::Block(Block { repeat: None, each: Some(values), any: None, steps: Some(steps) }) => {
                    for value in values {
                        compiled.extend(self.steps(steps, value)?);
                    }
                }
                Written::Block(Block { repeat: None, each: None, any: Some(steps), steps: None }) => {
                    compiled.push(Step::Any(self.steps(steps, it)?));
                }
                Written::Block(_) => {
                    bail!(
                        "a block of steps must be a map with the keys `repeat` and `steps`, the keys `each` and \
                         `steps`, or only the key `any`"
                    )
                }
            }
        }
        Ok(compiled)
    }

    fn sentence(&mut self, text: &str) -> Result<Step> {
        let words: Vec<&str> = text.split_whitespace().collect();
        let rest = || text.split_once(char::is_whitespace).map_or("", |(_, rest)| rest).trim().to_owned();
        let lacks_unit = |time: &str| time.trim_start_matches('-').parse::<Span>().is_ok_and(|time| time.lacks_unit);
        if !matches!(words[..], ["sh" | "until" | "do" | "background" | "ask" | "try", ..])
            && words.windows(2).any(|pair| matches!(pair, ["for" | "by" | "sleep", time] if lacks_unit(time)))
        {
            self.unitless.push(text.to_owned());
        }
        Ok(match words[..] {
            ["sh", _, ..] => Step::Sh(rest()),
            ["until", _, ..] => Step::Until(rest()),
            ["do", _, ..] => Step::Fault(Fault::Do(rest()), None),
            ["background", _, ..] => Step::Fault(Fault::Background(rest()), None),
            ["try", _, ..] => match self.sentence(&rest())? {
                fault @ Step::Fault(..) => Step::Try(Box::new(fault)),
                _ => bail!("only a fault can follow `try`, as in `try kill leader`"),
            },
            ["ask", _, ..] => Step::Fault(Fault::Ask(rest()), None),
            ["resubmit", "with", "parallelism", count] => Step::Fault(Fault::Resubmit(count.parse()?), None),
            ["deploy", "upgrade"] => Step::Fault(Fault::Deploy(Change::Upgrade), None),
            ["deploy", "broken"] => Step::Fault(Fault::Deploy(Change::Broken), None),
            ["deploy", "aborted"] => Step::Fault(Fault::Deploy(Change::Aborted), None),
            ["deploy", "rollback"] => Step::Fault(Fault::Deploy(Change::Rollback), None),
            ["deploy", "parallelism", count] => Step::Fault(Fault::Deploy(Change::Parallelism(count.parse()?)), None),
            ["deploy", ..] => {
                bail!(
                    "expected `deploy upgrade`, `deploy broken`, `deploy aborted`, `deploy rollback` or `deploy parallelism N`"
                )
            }
            ["rate", rate] => Step::Fault(Fault::Rate(rate.parse()?), None),
            ["heal"] => Step::Heal,
            ["start", who] => Step::Start(self.target(who)?),
            ["forget", who] => Step::Forget(self.target(who)?),
            ["start", who, "in", "vain"] | ["start", who, "expect-failure"] | ["expect-failure", "start", who] => {
                Step::Refused(self.target(who)?)
            }
            ["wipe", who] => Step::Wipe(self.target(who)?),
            ["release", from, "to", to] => Step::Release(self.target(from)?, self.target(to)?),
            ["sleep", time] => Step::Sleep(time.parse()?),
            ["wait", count, "checkpoint" | "checkpoints"] => Step::Wait(Condition::Checkpoints(count.parse()?)),
            ["wait", "leader"] => Step::Wait(Condition::Leader(None)),
            ["wait", "leader", "except", who] => Step::Wait(Condition::Leader(Some(self.target(who)?))),
            ["wait", "restart"] => Step::Wait(Condition::Restart),
            ["wait", "progress"] => Step::Wait(Condition::Progress),
            ["wait", "caught-up"] => Step::Wait(Condition::CaughtUp),
            ["wait", "replicated"] => Step::Wait(Condition::Replicated),
            ["wait", "healthy"] => Step::Wait(Condition::Healthy),
            ["arm", point] => Step::Arm(point.to_owned(), 1),
            ["arm", point, nth] => Step::Arm(point.to_owned(), nth.parse()?),
            ["use", binary @ ("released" | "today")] => Step::Use { released: binary == "released" },
            ["let", name, "=", who] => {
                ensure!(
                    name.chars().all(|letter| letter.is_ascii_lowercase()),
                    "the variable name in a `let` step must consist of lowercase letters"
                );
                let target = self.target(who)?;
                self.variables.insert(name.to_owned());
                Step::Let(name.to_owned(), target)
            }
            [ref fault @ .., "for", time] => Step::Fault(self.fault(fault)?, Some(time.parse()?)),
            ref fault => Step::Fault(self.fault(fault)?, None),
        })
    }

    fn fault(&self, words: &[&str]) -> Result<Fault> {
        let network = |from, to, link, is_mutual| {
            Ok(Fault::Network { from: self.target(from)?, to: self.target(to)?, link, is_mutual })
        };
        let above = |bytes: &str| {
            bytes.parse().map(Link::SilentAbove).with_context(|| format!("`{bytes}` is not a number of bytes"))
        };
        match *words {
            ["kill", who] => self.target(who).map(Fault::Kill),
            ["stop", who] => self.target(who).map(Fault::Stop),
            ["pause", who] => self.target(who).map(Fault::Pause),
            ["power-off", who] => self.target(who).map(Fault::PowerOff),
            ["readdress", who] => {
                let target = self.target(who)?;
                ensure!(target.may_be_taskmanager(&self.variables), "`readdress` needs a TaskManager as its target");
                Ok(Fault::Readdress(target))
            }
            ["throttle", who] => self.target(who).map(Fault::Throttle),
            ["damage", who] => self.target(who).map(Fault::Damage),
            ["fill-disk", who] => Ok(Fault::Disk(self.target(who)?, DiskFault::Full)),
            ["fail-disk", who] => Ok(Fault::Disk(self.target(who)?, DiskFault::Failing)),
            ["slow-disk", who, "by", time] => {
                let time = Duration::from_millis(time.parse::<Span>()?.most_ms);
                Ok(Fault::Disk(self.target(who)?, DiskFault::Slow(time)))
            }
            ["lose-writes", who] => Ok(Fault::Disk(self.target(who)?, DiskFault::LosingWrites)),
            ["slow-dns", who, "by", time] => {
                let time = Duration::from_millis(time.parse::<Span>()?.most_ms);
                Ok(Fault::Dns(self.target(who)?, DnsFault::Delay(time)))
            }
            ["slow-dns", ..] => bail!("expected a step such as `slow-dns jobmanagers by 2s`"),
            ["mute-dns", who] => Ok(Fault::Dns(self.target(who)?, DnsFault::Timeout)),
            ["foreign-member", who] => self.target(who).map(Fault::Foreign),
            ["skew", who, "by", time] => {
                let (sign, time) = time.strip_prefix('-').map_or((1, time), |time| (-1, time));
                Ok(Fault::Skew(self.target(who)?, sign * (time.parse::<Span>()?.most_ms / 1000) as i64))
            }
            ["cut" | "partition", from, "from", to] => network(from, to, Link::Silent, true),
            ["mute" | "partition", from, "to", to] => network(from, to, Link::Silent, false),
            ["cut" | "partition", from, "from", to, "above", bytes, "bytes"] => network(from, to, above(bytes)?, true),
            ["mute" | "partition", from, "to", to, "above", bytes, "bytes"] => network(from, to, above(bytes)?, false),
            ["drop", share, "between", from, "and", to] => {
                let percent = share.strip_suffix('%').and_then(|number| number.parse::<u8>().ok());
                let percent = percent.filter(|percent| (1..100).contains(percent));
                let percent = percent.with_context(|| format!("`{share}` is not a whole percentage from 1% to 99%"))?;
                network(from, to, Link::Lossy(percent), true)
            }
            ["drop", ..] => bail!("expected a step such as `drop 5% between leader and followers`"),
            ["limit", rate, "between", from, "and", to] => network(from, to, Link::Limited(rate.parse()?), true),
            ["limit", ..] => bail!("expected a step such as `limit 5mbit between leader and followers`"),
            ["reset", from, "from", to] => network(from, to, Link::Reset, true),
            ["delay", from, "to", to, "by", time] => {
                network(from, to, Link::Slow(Duration::from_millis(time.parse::<Span>()?.most_ms)), true)
            }
            ["crash"] => Ok(Fault::Crash),
            _ => bail!(
                "steps look like `kill leader for 1s`, `partition leader from followers`, `wait 2 checkpoints` and `heal`"
            ),
        }
    }

    fn target(&self, word: &str) -> Result<Target> {
        if word.contains(',') {
            return word.split(',').map(|word| self.target(word)).collect::<Result<_>>().map(Target::Several);
        }
        if let Some(name) = word.strip_prefix('$') {
            ensure!(
                self.variables.contains(name),
                "the variable `${name}` is not defined: no `let {name} = …` comes \
                before this step"
            );
            return Ok(Target::Variable(name.to_owned()));
        }
        if word.starts_with("jm-") || word.starts_with("tm-") {
            return Ok(Target::Named(word.to_owned()));
        }
        let known = TARGETS.into_iter().find_map(|(name, target)| (name == word).then_some(target));
        known.with_context(|| {
            format!(
                "`{word}` is not a valid target; expected: {}, jm-N, tm-N",
                TARGETS.map(|(name, _)| name).join(", ")
            )
        })
    }
}
