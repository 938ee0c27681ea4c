//! Injects faults, and mends them.

use std::time::{Duration, Instant};

use perennial_base::unix_ms;
use perennial_cluster::{DnsFault, Flow, Held};

use super::Play;
use super::claims::Before;
use crate::backend::{Act, Backend, Kind, Node, word};
use crate::evidence::{Stop, What};
use crate::scenario::{DiskFault, Fault, Link, Target};
use crate::shell::Program;
use crate::wording::counted;
use crate::{Random, console};

/// A fault that lasts.
pub(super) struct Active {
    number: usize,
    /// Without a time it lasts until a step mends it.
    pub(super) until: Option<Instant>,
    /// A script is a fault while it runs, although it has no cure.
    is_injected: bool,
    cures: Vec<Cure>,
}

/// What ends a part of a fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Cure {
    Act(Act, Node),
    Clock(Node),
    Throttle(Node),
    Disk(Node),
    Dns(Node),
    /// Brings a JobManager back in place of the foreign one.
    Foreign(Node),
    /// Ends the background script with this number.
    Script(usize),
    /// Opens the way from the first to the second.
    Way(String, String),
}

impl Cure {
    pub(super) fn is_of(&self, nodes: &[Node]) -> bool {
        let node = if let Self::Clock(node) | Self::Dns(node) = self { Some(node) } else { self.absent_node() };
        node.is_some_and(|node| nodes.iter().any(|one| one.name == node.name))
    }

    /// The node that cannot work normally until this cure.
    fn absent_node(&self) -> Option<&Node> {
        match self {
            Self::Act(_, node) | Self::Throttle(node) | Self::Disk(node) | Self::Foreign(node) => Some(node),
            Self::Clock(_) | Self::Dns(_) | Self::Script(_) | Self::Way(..) => None,
        }
    }
}

impl Play<'_> {
    /// Whether a node is dead, paused or throttled, or has a faulty disk.
    pub(super) fn is_away(&self, node: &Node) -> bool {
        let mut cures = self.active.iter().flat_map(|fault| &fault.cures);
        cures.any(|cure| cure.absent_node().is_some_and(|away| away.name == node.name))
    }

    pub(super) fn may_lack_quorum(&self) -> bool {
        let is_away = |name: &&String| self.is_away(&Node { kind: Kind::JobManager, name: (*name).clone() });
        2 * self.jobmanagers.iter().filter(is_away).count() >= self.jobmanagers.len()
            || self
                .active
                .iter()
                .flat_map(|fault| &fault.cures)
                .any(|cure| matches!(cure, Cure::Way(..) | Cure::Dns(_)))
    }

    /// Gives `false` if the fault finds nobody to hit.
    pub(super) fn inject(&mut self, fault: &Fault, time: Option<Duration>) -> Result<bool, Stop> {
        let is_hit = match fault {
            Fault::Kill(target) => self.strike(Act::Kill, target, Act::Start),
            Fault::Stop(target) => self.strike(Act::Stop, target, Act::Start),
            Fault::Pause(target) => self.strike(Act::Pause, target, Act::Resume),
            Fault::PowerOff(target) => self.power_off(target),
            Fault::Readdress(target) => self.readdress(target),
            Fault::Throttle(target) => self.throttle(target),
            Fault::Disk(target, fault) => self.break_disk(target, *fault),
            Fault::Dns(target, fault) => self.break_dns(target, *fault),
            Fault::Foreign(target) => self.start_foreign_members(target),
            Fault::Damage(target) => self.damage(target),
            Fault::Background(script) => {
                self.begin(name_of(script).to_owned(), true);
                self.will_cure(Cure::Script(self.background.len()));
                self.background.push(Some(Program::start(&mut self.bash(self.scratch, script)?)?));
                Ok(true)
            }
            Fault::Skew(target, seconds) => self.skew(target, *seconds),
            Fault::Network { from, to, link, is_mutual } => self.break_network(from, to, *link, *is_mutual),
            Fault::Crash => self.crash(),
            Fault::Deploy(change) => self.deploy(*change).map(|()| true),
            Fault::Resubmit(parallelism) => {
                self.check_rollout()?;
                self.begin(format!("resubmit with parallelism {parallelism}"), true);
                self.resubmit(*parallelism).map(|()| true)
            }
            Fault::Rate(rate) => {
                self.begin(format!("rate {rate}"), false);
                self.store.set_rate(*rate);
                self.rate_changed = Some(Instant::now());
                Ok(true)
            }
            Fault::Do(script) => {
                let first = name_of(script);
                self.begin(first.to_owned(), true);
                self.must_succeed(script)
                    .map(|()| true)
                    .inspect_err(|_| leave_to_user(self.is_given(), &format!("undo `{first}`")))
            }
            Fault::Ask(text) => {
                self.begin(text.clone(), true);
                Ok(console::ask(&format!("{text}, then press Enter.")).map(|_| true)?)
            }
        }?;
        for fault in self.active.iter_mut().filter(|fault| !fault.is_injected) {
            (fault.is_injected, fault.until) = (true, time.map(|time| Instant::now() + time));
            self.changed = Instant::now();
        }
        self.close();
        Ok(is_hit)
    }

    /// Notes that a fault begins now.
    pub(super) fn begin(&mut self, text: String, may_restart: bool) {
        self.plan.tell(&self.journal, &text);
        let mut now = self.journal.now();
        now.record(What::Fault { text: text.clone(), may_restart });
        self.active.push(Active { number: now.faults.len(), until: None, is_injected: false, cures: Vec::new() });
        now.faults.push(perennial_ui::faults::Fault { what: text, from_ms: unix_ms(), until_ms: u64::MAX });
        self.may_restart |= may_restart;
        self.rollout.is_disturbed |= may_restart;
        self.restarts = now.seen.as_ref().map_or(0, |seen| seen.restarts);
    }

    /// The same for a fault of these nodes. Gives `false` if there are none.
    fn begin_on(&mut self, verb: &str, nodes: &[Node], rest: &str) -> bool {
        if !nodes.is_empty() {
            self.begin(
                format!("{verb} {}{rest}", names(nodes)),
                nodes.iter().any(|node| node.kind != Kind::JobManager),
            );
        }
        !nodes.is_empty()
    }

    /// Adds to the newest fault.
    fn will_cure(&mut self, cure: Cure) {
        self.active.last_mut().into_iter().for_each(|fault| fault.cures.push(cure.clone()));
    }

    fn present(&mut self, target: &Target) -> Result<Vec<Node>, Stop> {
        let has_processes = |play: &Self, node: &Node| match &play.backend {
            Backend::Processes(processes) => processes.pids(node).is_ok_and(|pids| !pids.is_empty()),
            Backend::Compose(compose) => compose.has_processes(node),
            Backend::Driver(_) => true,
        };
        Ok(self.resolve(target)?.into_iter().filter(|node| !self.is_away(node) && has_processes(self, node)).collect())
    }

    fn strike(&mut self, act: Act, target: &Target, cure: Act) -> Result<bool, Stop> {
        let nodes = self.present(target)?;
        let is_hit = self.begin_on(&word(act), &nodes, if *target == Target::Leader { ", the leader" } else { "" });
        let before = Before::of(&self.journal.now());
        for node in nodes.iter().cloned() {
            // The cure comes first: an act that fails may have had its effect. A TaskManager starts executors by itself.
            if (node.kind, cure) != (Kind::Executor, Act::Start) {
                self.will_cure(Cure::Act(cure, node.clone()));
            }
            if !matches!(self.backend, Backend::Compose(_)) {
                self.backend.act(act, &node)?;
            }
            if matches!(self.backend, Backend::Driver(_)) {
                self.claims.add(act, node, before.clone(), &mut self.journal.now());
            }
        }
        if let Backend::Compose(compose) = &mut self.backend {
            compose.act(act, &nodes)?;
            nodes.into_iter().for_each(|node| self.claims.add(act, node, before.clone(), &mut self.journal.now()));
        }
        Ok(is_hit)
    }

    /// The machines of the target that have no fault yet.
    fn present_machines(&mut self, target: &Target) -> Result<Vec<Node>, Stop> {
        let whole =
            |node: Node| if node.kind == Kind::JobManager { node } else { Node { kind: Kind::Machine, ..node } };
        Ok(self.present(target)?.into_iter().map(whole).collect())
    }

    fn throttle(&mut self, target: &Target) -> Result<bool, Stop> {
        let nodes = self.present(target)?;
        let is_hit = self.begin_on("throttle", &nodes, "");
        for node in nodes {
            self.backend.processes()?.throttle(&node);
            self.will_cure(Cure::Throttle(node));
        }
        Ok(is_hit)
    }

    fn break_disk(&mut self, target: &Target, fault: DiskFault) -> Result<bool, Stop> {
        let mut nodes = self.present_machines(target)?;
        nodes.retain(|node| fault != DiskFault::LosingWrites || node.kind == Kind::JobManager);
        if nodes.is_empty() {
            return Ok(false);
        }
        let text = match fault {
            DiskFault::Full => format!("fill the disk of {}", names(&nodes)),
            DiskFault::Slow(time) => format!("delay each sync of {} by {time:?}", names(&nodes)),
            DiskFault::Failing => format!("fail each sync of {}", names(&nodes)),
            DiskFault::LosingWrites => format!("lose the writes of a failed sync of {}", names(&nodes)),
        };
        // A checkpoint whose files cannot be stored is a failure of its job. Lost writes hit only the metadata.
        self.begin(text, fault != DiskFault::LosingWrites);
        for node in nodes {
            self.backend.processes()?.break_disk(&node, fault)?;
            self.will_cure(Cure::Disk(node));
        }
        Ok(true)
    }

    fn break_dns(&mut self, target: &Target, fault: DnsFault) -> Result<bool, Stop> {
        let nodes = self.resolve(target)?;
        let is_hit = match fault {
            DnsFault::Delay(time) => self.begin_on("delay each name lookup of", &nodes, &format!(" by {time:?}")),
            DnsFault::Timeout => self.begin_on("answer no name lookup of", &nodes, ""),
        };
        for node in nodes {
            self.backend.processes()?.cluster.set_dns(&node.name, Some(fault))?;
            self.will_cure(Cure::Dns(node));
        }
        Ok(is_hit)
    }

    fn start_foreign_members(&mut self, target: &Target) -> Result<bool, Stop> {
        let mut nodes = self.present(target)?;
        nodes.retain(|node| node.kind == Kind::JobManager);
        let is_hit = self.begin_on("replace", &nodes, " with a member of another cluster");
        for node in nodes {
            self.backend.processes()?.start_foreign_member(&node)?;
            self.will_cure(Cure::Foreign(node));
        }
        Ok(is_hit)
    }

    fn damage(&mut self, target: &Target) -> Result<bool, Stop> {
        let nodes = self.resolve(target)?;
        // A generator of its own, so that later choices do not depend on the number of files.
        let mut random = Random::new(self.random.within(0..u64::MAX));
        let processes = self.backend.processes()?;
        let files: usize = nodes.iter().map(|node| processes.damage(node, &mut random)).sum();
        self.has_damaged_state |= files > 0 && nodes.iter().any(|node| node.kind != Kind::JobManager);
        Ok(files > 0 && self.begin_on(&format!("damage {} of", counted(files, "state file")), &nodes, ""))
    }

    fn power_off(&mut self, target: &Target) -> Result<bool, Stop> {
        let nodes = self.present_machines(target)?;
        let is_hit = self.begin_on("cut the power of", &nodes, "");
        self.backend.processes()?.power_off(&nodes)?;
        nodes.into_iter().for_each(|node| self.will_cure(Cure::Act(Act::Start, node)));
        Ok(is_hit)
    }

    fn readdress(&mut self, target: &Target) -> Result<bool, Stop> {
        let mut nodes = self.present_machines(target)?;
        nodes.retain(|node| node.kind == Kind::Machine);
        let is_hit = self.begin_on("restart", &nodes, " at a new address");
        for node in nodes {
            self.backend.act(Act::Kill, &node)?;
            self.backend.processes()?.readdress(&node)?;
            self.will_cure(Cure::Act(Act::Start, node));
        }
        Ok(is_hit)
    }

    fn skew(&mut self, target: &Target, seconds: i64) -> Result<bool, Stop> {
        let nodes = self.resolve(target)?;
        let is_hit = self.begin_on("set the clock of", &nodes, &format!(" to {seconds:+} s"));
        for node in nodes {
            self.backend.processes()?.cluster.set_clock(&node.name, seconds)?;
            self.will_cure(Cure::Clock(node));
        }
        Ok(is_hit)
    }

    fn break_network(&mut self, from: &Target, to: &Target, link: Link, is_mutual: bool) -> Result<bool, Stop> {
        let (from, to) = (self.resolve(from)?, self.resolve(to)?);
        let mut ways = ways(&from, &to);
        if is_mutual {
            ways.extend(self::ways(&to, &from));
        }
        let proxy = if let Backend::Processes(it) = &self.backend { Some(it.cluster.proxy()?) } else { None };
        // Ways that no process has used show nothing when they are broken.
        if ways.iter().all(|(from, to)| proxy.is_some_and(|it| it.carried(from, to) + it.carried(to, from) == 0)) {
            return Ok(false);
        }
        let (verb, toward) = if is_mutual { ("cut", "from") } else { ("mute", "to") };
        let silent = format!("{verb} {} {toward} {}", names(&from), names(&to));
        let text = match link {
            Link::Silent => silent,
            Link::SilentAbove(bytes) => format!("{silent} above {bytes} bytes"),
            Link::Lossy(percent) => format!("drop {percent}% between {} and {}", names(&from), names(&to)),
            Link::Reset => format!("reset {} from {}", names(&from), names(&to)),
            Link::Slow(time) => format!("delay {} to {} by {time:?}", names(&from), names(&to)),
            Link::Limited(rate) => format!("limit {rate} between {} and {}", names(&from), names(&to)),
        };
        self.begin(text.clone(), from.iter().chain(&to).any(|node| node.kind != Kind::JobManager));
        ways.iter().for_each(|(from, to)| self.will_cure(Cure::Way(from.clone(), to.clone())));
        if let Backend::Compose(compose) = &mut self.backend {
            compose.break_links(&ways, link)?;
            self.claims.add_links(text, ways, &mut self.journal.now());
            return Ok(true);
        }
        let proxy = self.backend.processes()?.cluster.proxy()?;
        for (from, to) in &ways {
            match link {
                Link::Silent => proxy.set(from, to, Flow::Hold),
                Link::SilentAbove(bytes) => proxy.set(from, to, Flow::HoldAbove(bytes)),
                Link::Lossy(percent) => proxy.set(from, to, Flow::Lossy(percent)),
                Link::Reset => proxy.set(from, to, Flow::Cut),
                Link::Slow(time) => proxy.set(from, to, Flow::Delay(time)),
                Link::Limited(rate) => proxy.limit(from, to, rate.bits_per_second),
            }
        }
        Ok(true)
    }

    fn crash(&mut self) -> Result<bool, Stop> {
        let node = self.wait_unlocked("a JobManager to reach the crash point", Self::take_crashed)?;
        let point = self.armed.take().unwrap_or_default();
        if let (Backend::Compose(compose), Some((name, _))) = (&self.backend, point.split_once(' ')) {
            compose.check_crash(&node, name).map_err(|error| Stop::Failed(format!("{error:#}")))?;
        }
        self.begin(format!("crash {node} at {point}"), false);
        self.will_cure(Cure::Act(Act::Start, node));
        Ok(true)
    }

    pub(super) fn mend_due(&mut self) -> Result<(), Stop> {
        let now = Instant::now();
        let scripts = self.background.iter_mut().enumerate();
        let ended =
            Vec::from_iter(scripts.filter_map(|(number, it)| it.as_mut()?.ended().map(|_| Cure::Script(number))));
        self.mend(|until, cure| until.is_some_and(|until| until <= now) || ended.contains(cure), Held::IsReset)
    }

    /// Applies the chosen cures. A fault ends with its last cure.
    pub(super) fn mend(&mut self, is_chosen: impl Fn(Option<Instant>, &Cure) -> bool, held: Held) -> Result<(), Stop> {
        let mut chosen = Vec::new();
        for Active { until, cures, .. } in &mut self.active {
            chosen.extend(cures.extract_if(.., |cure| is_chosen(*until, cure)));
        }
        // Every cure is tried, so that one that fails leaves no other undone.
        let cured: Vec<Result<(), Stop>> = chosen.iter().map(|cure| self.cure(cure, held)).collect();
        self.close();
        cured.into_iter().collect()
    }

    /// Gives up the cures of nodes that are lost for good.
    pub(super) fn forget(&mut self, nodes: &[Node]) {
        self.active.iter_mut().for_each(|fault| fault.cures.retain(|cure| !cure.is_of(nodes)));
        self.close();
        for node in nodes {
            self.jobmanagers.remove(&node.name);
            self.registered -= usize::from(self.taskmanagers.remove(&node.name));
        }
    }

    /// Notes the end of the faults that have no cure left.
    fn close(&mut self) {
        for fault in self.active.extract_if(.., |fault| fault.is_injected && fault.cures.is_empty()) {
            let mut now = self.journal.now();
            now.record(What::Mended(fault.number));
            now.faults.get_mut(fault.number).into_iter().for_each(|fault| fault.until_ms = unix_ms());
        }
    }

    fn cure(&mut self, cure: &Cure, held: Held) -> Result<(), Stop> {
        match cure {
            Cure::Act(act, node) => {
                if *act == Act::Resume {
                    self.claims.before_resume(node, &mut self.journal.now(), Instant::now());
                }
                let is_given = self.is_given();
                self.backend
                    .act(*act, node)
                    .inspect_err(|_| leave_to_user(is_given, &format!("{} {node}", word(*act))))?;
            }
            Cure::Clock(node) => self.backend.processes()?.cluster.set_clock(&node.name, 0)?,
            Cure::Throttle(node) => self.backend.processes()?.end_throttle(node)?,
            Cure::Disk(node) => self.backend.processes()?.repair_disk(node)?,
            Cure::Dns(node) => self.backend.processes()?.cluster.set_dns(&node.name, None)?,
            Cure::Foreign(node) => self.backend.processes()?.end_foreign_member(node)?,
            Cure::Script(number) => _ = self.background.get_mut(*number).map(Option::take),
            Cure::Way(from, to) => match &mut self.backend {
                Backend::Compose(compose) => {
                    let was_affected = compose.restore_link(from, to)?;
                    self.claims.link_restored(from, to, was_affected, &mut self.journal.now());
                }
                backend => backend.processes()?.restore_link(from, to, held)?,
            },
        }
        self.changed = Instant::now();
        Ok(())
    }
}

/// Says what the command could not heal in a cluster that outlives it.
fn leave_to_user(is_given: bool, what: &str) {
    if is_given {
        eprintln!("cleanup failed; do this yourself: {what}");
    }
}

/// Every way from one of the first to one of the second.
pub(super) fn ways(from: &[Node], to: &[Node]) -> Vec<(String, String)> {
    let all = from.iter().flat_map(|from| to.iter().map(|to| (from.name.clone(), to.name.clone())));
    all.filter(|(from, to)| from != to).collect()
}

/// A script that begins with a comment is named by it.
fn name_of(script: &str) -> &str {
    script.lines().next().unwrap_or_default().trim_start_matches("# ")
}

fn names(nodes: &[Node]) -> String {
    nodes.iter().map(Node::to_string).collect::<Vec<_>>().join(", ")
}
