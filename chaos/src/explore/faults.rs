//! Draws the faults and operator actions of a case, within the fault tolerance of `docs/high-availability.md`.
//!
//! A case uses only a few kinds of them (swarm testing): with all kinds in every run, the harsh ones would hide the subtle ones.

use super::case::Part;
use super::generate::Space;
use crate::Random;
use crate::scenario::CHECKPOINT_POINTS;

/// Deletes every copy of the artifact of the neighbour job, if there is one.
const LOSE_ARTIFACT: &str = "do # lose the artifact of the neighbour job\ntest -f neighbour || exit 0\n\
                             digest=$(sha256sum neighbour | cut -c 1-64)\nrm -f {jm-*/*/{artifacts,blobs/*},tm-*/artifacts}/$digest*";

/// Replaces the data of all JobManagers with the backup.
const RESTORE: &str = "do # restore the backup\nfor data in jm-*/jobmanager-*; do\n  rm -r \"$data\"\n  \
                       perennial backup restore restored --data-dir \"$DIR/$data\" --name \"${data%%/*}\" --peers \"$PEERS\"\ndone";

/// Adds 600 kB to the Raft log, and nothing to its snapshots.
const GROW_LOG: &str = "sh for _ in 1 2 3; do\n  view=cluster.default_database.large\n  \
                        echo \"CREATE VIEW $view AS SELECT '$(head -c 150000 /dev/urandom | base64 -w 0)'; DROP VIEW $view;\"\n\
                        done | perennial sql -f -";

/// A drain is refused if the other TaskManagers have too few slots.
const DRAIN: [&str; 3] = ["background perennial tm drain $machine", "sleep 2s", "stop $machine"];

const CONTROL_LINKS: [[&str; 2]; 4] =
    [["$leader", "$machine"], ["$leader", "machines"], ["$machine", "jobmanagers"], ["$machine", "all"]];
const GROUP_LINKS: [[&str; 2]; 5] = [
    ["$leader", "$follower"],
    ["$leader", "$followers"],
    ["$leader", "all"],
    ["$follower", "jobmanagers"],
    ["$follower", "machines"],
];
const DATA_LINKS: [[&str; 2]; 2] = [["tm-1", "tm-2"], ["$machine", "machines"]];

/// What faults depend on.
pub(super) struct Cluster {
    pub(super) jobmanagers: u64,
    pub(super) taskmanagers: u64,
    /// Of each TaskManager.
    pub(super) slots: u64,
    /// The job fits the slots up to this parallelism.
    pub(super) max_parallelism: u64,
    pub(super) has_external_storage: bool,
    pub(super) has_neighbour: bool,
    pub(super) autoscales: bool,
    /// Whether `resourcemanager.suspicion-timeout` has its default. Otherwise the case turns suspicion off.
    pub(super) suspects: bool,
}

impl Cluster {
    /// For the job at its highest parallelism, and its neighbour.
    pub(super) fn slots_needed(&self) -> u64 {
        self.max_parallelism + u64::from(self.has_neighbour)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Crash,
    Hang,
    Link,
    Bandwidth,
    Dns,
    Disk,
    SlowDisk,
    LostWrites,
    /// A JobManager of another cluster runs at a member's address.
    Foreign,
    Address,
    /// A JobManager and a TaskManager fail together, as on a shared machine.
    Host,
    Damage,
    Clock,
    /// A command that races with the other faults of its episode, and may fail.
    Command,
    /// An operator's procedure that has an episode of its own, and must succeed.
    Procedure,
    /// A changed job file. The faults of its episode hit the rollout.
    Deploy,
    /// An episode in which the cluster loses slots, for a while or permanently.
    Capacity,
}

struct Generator<'a> {
    random: &'a mut Random,
    space: &'a Space,
    cluster: &'a Cluster,
    /// JobManagers that may still lose data. Damage can go unnoticed until the next scrub, so this is a budget for the whole run.
    losses_left: u64,
    /// TaskManagers that are not lost permanently.
    taskmanagers_left: u64,
    /// A savepoint or backup that finds damage is right to fail, and so is a command that meets a rescale of the autoscaler.
    commands_may_fail: bool,
    /// Output stays exact only with external checkpoints, and a restore forgets the jobs that clients have submitted since the backup.
    may_restore: bool,
    /// The only target for foreign members. A JobManager that starts is right to exit if they are a majority.
    foreign_target: &'static str,
}

pub(super) fn episodes(random: &mut Random, space: &Space, cluster: &Cluster, has_clients: bool) -> Vec<Part> {
    let weights = [
        (Kind::Crash, 3),
        (Kind::Hang, 3),
        (Kind::Link, 4 * usize::from(space.has_network)),
        (Kind::Disk, 2 * usize::from(space.has_disks || space.has_strace)),
        (Kind::SlowDisk, 2 * usize::from(space.has_strace)),
        (Kind::Bandwidth, 2 * usize::from(space.has_network)),
        (Kind::Dns, 2 * usize::from(space.has_cc)),
        (Kind::LostWrites, 2 * usize::from(space.has_seccomp)),
        (Kind::Foreign, 2 * usize::from(cluster.jobmanagers > 1)),
        (Kind::Address, 2),
        (Kind::Host, 3),
        (Kind::Damage, 3),
        (Kind::Clock, usize::from(space.has_cc)),
        (Kind::Command, 2),
        (Kind::Procedure, 2),
        (Kind::Capacity, 3),
        (Kind::Deploy, 2 * usize::from(!cluster.autoscales)),
    ];
    let all = Vec::from_iter(weights.into_iter().flat_map(|(kind, weight)| std::iter::repeat_n(kind, weight)));
    let enabled = Vec::from_iter((0..3).filter_map(|_| random.pick(&all).copied()));
    let count = random.within(1..4);
    let mut generator = Generator {
        foreign_target: random.one_of(&["$leader", "$follower"]),
        random,
        space,
        cluster,
        losses_left: cluster.jobmanagers / 2,
        taskmanagers_left: cluster.taskmanagers,
        commands_may_fail: cluster.autoscales,
        may_restore: cluster.has_external_storage && !has_clients,
    };
    let mut parts = Vec::new();
    for number in 0..count {
        parts.extend(generator.episode(&enabled).into_iter().map(|steps| Part::Steps(number, steps)));
    }
    for _ in 0..generator.random.within(1..4) {
        parts.push(Part::Steps(count, vec![generator.pause(), "sleep 500ms..2s".to_owned()]));
    }
    parts
}

impl Generator<'_> {
    /// Groups of steps that belong together.
    fn episode(&mut self, enabled: &[Kind]) -> Vec<Vec<String>> {
        let kinds = Vec::from_iter((0..self.random.within(1..4)).filter_map(|_| self.random.pick(enabled).copied()));
        if kinds.first() == Some(&Kind::Procedure) {
            return vec![self.procedure()];
        } else if kinds.first() == Some(&Kind::Capacity) {
            return vec![self.capacity()];
        } else if kinds.first() == Some(&Kind::Host) && self.random.percent(50) && self.take_loss() {
            return vec![self.replace_host()];
        } else if let Some(kind @ (Kind::Bandwidth | Kind::Dns)) = kinds.first()
            && self.is_group()
            && self.random.percent(50)
        {
            return vec![self.rejoin(*kind)];
        }
        let mut groups = Vec::<Vec<String>>::new();
        // It comes first, because only a leader with a quorum accepts it.
        if kinds.contains(&Kind::Deploy) {
            let rescale = format!("parallelism {}", self.parallelism());
            let changes: [&[&str]; 6] =
                [&["upgrade"], &["upgrade"], &["broken"], &["aborted"], &["upgrade", "rollback"], &[&rescale]];
            groups.push(self.random.one_of(&changes).iter().map(|change| format!("deploy {change}")).collect());
        }
        for kind in &kinds {
            let fault = self.fault(*kind);
            let pause = self.random.one_of(&[0, 0, 50, 300, 1500]);
            groups.push([fault].into_iter().chain((pause > 0).then(|| format!("sleep {pause}ms"))).collect());
        }
        // A member greets the others when it starts, and so meets the foreign one.
        if kinds.contains(&Kind::Foreign) && self.random.percent(50) {
            groups.push(vec!["try kill jobmanagers for 2s".to_owned()]);
        }
        // Damage does not stall a job, and the next checkpoints would replace most of the damaged files.
        if self.random.percent(if kinds.contains(&Kind::Damage) { 40 } else { 80 }) {
            // The verdict names a hanging checkpoint only after a minute.
            let hangs = groups.iter().flatten().any(|step| step == "try slow-disk $machine by 1h");
            groups.push(vec![if hangs { "sleep 8s" } else { "wait progress" }.to_owned()]);
        }
        // Some faults show only at the next recovery.
        if kinds.contains(&Kind::Damage) || self.random.percent(20) {
            let recoveries = ["kill executor", "kill machine", "kill machines", "kill machines", "kill all"];
            groups.push(vec![format!("try {}", self.random.one_of(&recoveries))]);
        }
        groups
    }

    fn fault(&mut self, kind: Kind) -> String {
        if kind == Kind::Hang && self.random.percent(40) {
            return self.pause();
        }
        let fault = match kind {
            Kind::Crash | Kind::Deploy | Kind::Capacity => {
                format!("{} {}", self.random.one_of(&["kill", "kill", "stop"]), self.process())
            }
            Kind::Hang => format!("{} {}", self.random.one_of(&["pause", "pause", "throttle"]), self.process()),
            Kind::Link => self.link(),
            Kind::Bandwidth => return self.bandwidth(),
            Kind::Dns => return self.dns(),
            // The JobManager needs time to fail, restart and write again.
            Kind::LostWrites => return format!("try lose-writes {} for 2s..6s", self.jobmanager()),
            Kind::Foreign => format!("foreign-member {}", self.foreign_target),
            Kind::Disk => self.disk(),
            Kind::SlowDisk => format!("slow-disk {} by {}", self.machine(), self.random.one_of(&["200ms", "1s"])),
            Kind::Address => format!("readdress {}", self.random.one_of(&["$machine", "$machine", "machines"])),
            // A lost machine may refuse connections, or be silent.
            Kind::Host => format!("{} {},$machine", self.random.one_of(&["kill", "pause"]), self.jobmanager()),
            Kind::Clock => format!("skew {} by {}", self.machine(), self.random.one_of(&["-1h", "-5s", "5s", "1h"])),
            Kind::Damage => return self.damage(),
            Kind::Command | Kind::Procedure => return format!("background {}", self.command()),
        };
        // A hang that outlasts the timeouts ends like a crash, so most are shorter.
        if self.random.percent(if kind == Kind::Hang { 25 } else { 55 }) {
            return format!("try {fault}");
        }
        format!("try {fault} for {}", self.random.one_of(&["200ms", "2s", "3s", "5s"]))
    }

    /// Ends around the suspicion timeout, after tasks have moved, or around the heartbeat timeout.
    fn pause(&mut self) -> String {
        let jobmanager = self.jobmanager();
        let who = self.random.one_of(&[jobmanager, "machine", "machine", "taskmanager", "executor"]);
        format!("try pause {who} for {}", self.random.one_of(&["300ms..800ms", "800ms..3s", "3s..6s"]))
    }

    /// The JobManager loses its disk, and the TaskManager returns at another address.
    fn replace_host(&mut self) -> Vec<String> {
        let member = self.jobmanager();
        vec![
            format!("kill {member}"),
            "readdress $machine".to_owned(),
            "wait progress".to_owned(),
            format!("wipe {member}"),
            format!("do perennial member replace {member}"),
        ]
    }

    /// A follower has to catch up while its link or the name lookups stay slow. No other fault overlaps.
    fn rejoin(&mut self, kind: Kind) -> Vec<String> {
        let steps = if kind == Kind::Bandwidth {
            let limit = format!("limit {}mbit between $follower and jobmanagers", self.random.one_of(&[3, 5, 20]));
            ["kill $follower".to_owned(), GROW_LOG.to_owned(), limit, "start $follower".to_owned()]
        } else {
            // `start` would end the slow lookups too.
            let slow = format!("slow-dns jobmanagers by {}", self.lookup_time());
            [slow, "kill $follower for 1s".to_owned(), "sleep 1s".to_owned(), "wait 1 checkpoint".to_owned()]
        };
        steps.into_iter().chain(["wait replicated".to_owned()]).collect()
    }

    fn capacity(&mut self) -> Vec<String> {
        let taskmanagers_needed = self.cluster.slots_needed().div_ceil(self.cluster.slots);
        if self.taskmanagers_left > taskmanagers_needed && self.random.percent(60) {
            self.taskmanagers_left -= 1;
            let leader = (self.is_group() && self.random.percent(30)).then_some("kill $leader for 2s");
            return leader.into_iter().chain(["kill $machine", "forget $machine"]).map(str::to_owned).collect();
        }
        if self.random.percent(40) {
            return DRAIN.map(str::to_owned).into();
        }
        // One TaskManager fewer than the jobs need is left, until the episode ends.
        let kills = (taskmanagers_needed..=self.taskmanagers_left).map(|_| "try kill machine");
        kills.chain([self.random.one_of(&["sleep 3s", "wait progress"])]).map(str::to_owned).collect()
    }

    fn is_group(&self) -> bool {
        self.cluster.jobmanagers > 1
    }

    fn jobmanager(&mut self) -> &'static str {
        if self.is_group() && self.random.percent(40) { "$follower" } else { "$leader" }
    }

    fn machine(&mut self) -> &'static str {
        if self.random.percent(50) { self.jobmanager() } else { "$machine" }
    }

    fn process(&mut self) -> &'static str {
        if self.random.percent(55) {
            return self.machine();
        }
        self.random.one_of(&["executor", "executor", "taskmanager", "taskmanager", "jobmanagers", "machines", "all"])
    }

    fn link_ends(&mut self) -> [&'static str; 2] {
        // Each protocol gets the same share: control, Raft and data.
        let mut protocols: Vec<&[[&'static str; 2]]> = vec![&CONTROL_LINKS];
        protocols.extend(self.is_group().then_some(GROUP_LINKS.as_slice()));
        protocols.extend((self.taskmanagers_left > 1).then_some(DATA_LINKS.as_slice()));
        let links = self.random.one_of(&protocols);
        self.random.one_of(links)
    }

    /// It ends by itself, because no time is promised for moving state and artifacts over such a link.
    fn bandwidth(&mut self) -> String {
        let [one, other] = self.link_ends();
        let rate = self.random.one_of(&["256kbit", "2mbit", "20mbit"]);
        format!("try limit {rate} between {one} and {other} for 2s..8s")
    }

    /// Unanswered lookups end by themselves, because most new connections need an answer.
    fn dns(&mut self) -> String {
        let who = self.random.one_of(&["$leader", "jobmanagers", "machines", "all"]);
        if self.random.percent(50) {
            return format!("try mute-dns {who} for 2s..12s");
        }
        format!("try slow-dns {who} by {}", self.lookup_time())
    }

    /// Well below the 10 s that a lookup may take, because a recovery needs several in a row.
    fn lookup_time(&mut self) -> &'static str {
        self.random.one_of(&["300ms", "1200ms", "2s"])
    }

    fn link(&mut self) -> String {
        let [one, other] = self.link_ends();
        match self.random.within(0..8) {
            0 | 1 => format!("cut {one} from {other}"),
            2 => format!("mute {one} to {other}"),
            3 => format!("mute {other} to {one}"),
            4 => format!("cut {one} from {other} above 1400 bytes"),
            5 => format!("reset {one} from {other}"),
            6 => format!("drop {}% between {one} and {other}", self.random.one_of(&[1, 5, 10])),
            _ => format!("delay {one} to {other} by {}ms", self.random.one_of(&[20, 50, 100])),
        }
    }

    fn disk(&mut self) -> String {
        let who = self.machine();
        let mut faults = Vec::new();
        if self.space.has_disks {
            faults.push(format!("fill-disk {who}"));
            faults.push(format!("power-off {}", self.random.one_of(&[who, who, "all"])));
        }
        if self.space.has_strace {
            faults.push(format!("slow-disk {who} by {}", self.random.one_of(&["50ms", "500ms", "1h"])));
            faults.push(format!("fail-disk {who}"));
        }
        self.random.one_of(&faults)
    }

    fn damage(&mut self) -> String {
        self.commands_may_fail = true;
        if self.cluster.has_neighbour && self.random.percent(50) {
            LOSE_ARTIFACT.to_owned()
        } else if self.cluster.has_external_storage {
            // Its files are hard links to the local ones, and have no replica.
            "try kill $machine".to_owned()
        } else if self.random.percent(50) && self.take_loss() {
            // Readers ask the leader last.
            "try damage $follower".to_owned()
        } else {
            "try damage $machine".to_owned()
        }
    }

    fn take_loss(&mut self) -> bool {
        let is_allowed = self.losses_left > 0;
        self.losses_left -= u64::from(is_allowed);
        is_allowed
    }

    fn parallelism(&mut self) -> u64 {
        self.random.within(1..self.cluster.max_parallelism + 1)
    }

    fn command(&mut self) -> String {
        let rescale = format!("rescale $JOB -p {}", self.parallelism());
        let mut commands = vec![
            &*rescale,
            &*rescale,
            "savepoint $JOB $DIR/savepoints",
            "checkpoint --full $JOB",
            "backup create backup",
        ];
        commands.extend((!self.cluster.has_external_storage).then_some("savepoint $JOB"));
        commands.extend(self.is_group().then_some("raft transfer-leader"));
        format!("perennial {}", self.random.one_of(&commands))
    }

    fn procedure(&mut self) -> Vec<String> {
        let member = self.jobmanager();
        if self.may_restore && !self.commands_may_fail && self.random.percent(50) {
            let steps = ["do rm -rf restored; perennial backup create restored", "sleep 1s", "kill all", RESTORE];
            return steps.map(str::to_owned).into();
        }
        match self.random.within(0..7) {
            0 if self.take_loss() => vec![
                format!("kill {member}"),
                format!("wipe {member}"),
                format!("do perennial member replace {member}"),
            ],
            1 if !self.commands_may_fail => vec![format!("resubmit with parallelism {}", self.parallelism())],
            2 => (1..=self.cluster.jobmanagers).flat_map(|it| [format!("stop jm-{it}"), "heal".to_owned()]).collect(),
            3 => {
                let point = self.random.one_of(&Vec::from_iter(CHECKPOINT_POINTS.split(' ')));
                vec![format!("arm {point}"), "crash".to_owned(), "try kill executor".to_owned()]
            }
            4 => DRAIN.map(str::to_owned).into(),
            _ if self.commands_may_fail => vec![format!("background {}", self.command())],
            _ => vec![format!("do {}", self.command())],
        }
    }
}
