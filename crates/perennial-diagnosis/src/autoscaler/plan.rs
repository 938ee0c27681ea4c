//! The parallelism that the load of a job calls for.
//!
//! Flink scales each vertex by itself. Here the subtasks of a slot share a thread, so a vertex with fewer subtasks than its slot
//! sharing group saves nothing and loads the threads unevenly. A group is therefore scaled as a whole, by its busiest vertex, whose
//! busy time includes the work of its whole slot.

use std::collections::BTreeMap;

use perennial_types::{JobGraph, ShipStrategy, VertexParallelism};

use super::record::Record;
use super::topology::Constraints;
use super::window::{Load, Loads};
use super::{AutoscalerSettings, Hold, Observation};
use crate::slow;
use crate::tasks::Vertex;

/// How long an ineffective scale-up prevents the next one. By then its cause, such as a slow database, may be gone.
const INEFFECTIVE_BACKOFF_MS: u64 = 3_600_000;

/// The same for a scale-up that was given up, counted from its request.
const FAILED_BACKOFF_MS: u64 = 900_000;

/// A vertex that has to process more than this multiple of its rate is behind.
const BEHIND_FACTOR: f64 = 1.2;

/// Limits the effect of a burst at the end of the window.
const PEAK_FACTOR_MAX: f64 = 2.0;

/// A new parallelism for one group.
pub(super) struct Change {
    pub(super) record: Record,
    pub(super) parallelism: VertexParallelism,
}

#[derive(Default)]
pub(super) struct Plan {
    /// Changes of overloaded groups, the most overloaded first. They scale up, or undo a scale-up.
    pub(super) up: Vec<Change>,
    /// By group.
    pub(super) down: BTreeMap<usize, Change>,
    /// Why an overloaded group is not scaled up.
    pub(super) blocked: Option<Hold>,
    /// Of the busiest subtask.
    pub(super) utilization: f64,
}

/// A vertex of a group.
struct Member<'a> {
    index: usize,
    vertex: &'a Vertex<'a>,
    constraints: Constraints,
    loads: Loads,
}

impl Member<'_> {
    fn parallelism(&self) -> u32 {
        self.vertex.about.parallelism
    }

    /// The factor by which its capacity changes at another parallelism.
    fn speedup(&self, parallelism: u32) -> f64 {
        self.constraints.share(self.parallelism()) / self.constraints.share(parallelism)
    }

    /// The load to size it for. After a step in the load, the average alone would lead to several small rescales.
    fn peak(&self) -> Load {
        let Loads { average, recent } = self.loads;
        Load { arrival: recent.arrival.min(average.arrival * PEAK_FACTOR_MAX).max(average.arrival), ..average }
    }
}

pub(super) struct Planner<'a> {
    settings: &'a AutoscalerSettings,
    observation: &'a Observation<'a>,
    groups: BTreeMap<usize, Vec<Member<'a>>>,
}

impl<'a> Planner<'a> {
    pub(super) fn new(
        settings: &'a AutoscalerSettings,
        observation: &'a Observation<'a>,
        vertices: &'a [Vertex<'a>],
        loads: Vec<Loads>,
    ) -> Self {
        let constraints = Constraints::all(observation.job.graph, vertices);
        let mut groups = BTreeMap::<usize, Vec<Member<'a>>>::new();
        for (index, ((vertex, constraints), loads)) in vertices.iter().zip(constraints).zip(loads).enumerate() {
            groups.entry(constraints.group).or_default().push(Member { index, vertex, constraints, loads });
        }
        Self { settings, observation, groups }
    }

    pub(super) fn plan(&self) -> Plan {
        let AutoscalerSettings { utilization_target: target, utilization_max: upper, .. } = *self.settings;
        let mut members: Vec<&Member<'_>> = self.groups.values().flatten().collect();
        members.sort_by(|one, other| other.peak().scale_factor(target).total_cmp(&one.peak().scale_factor(target)));
        let mut plan = Plan::default();
        let mut graph = self.observation.job.graph.clone();
        let mut groups: BTreeMap<_, _> = self.groups.iter().collect();
        for busiest in members {
            let Loads { average, recent } = busiest.loads;
            plan.utilization = plan.utilization.max(average.busy);
            let Some(group) = groups.remove(&busiest.constraints.group) else { continue };
            if average.scale_factor(upper).min(recent.scale_factor(upper)) <= 1.0 {
                plan.down.extend(self.scale_down(group, busiest).map(|change| (busiest.constraints.group, change)));
                continue;
            }
            // Behind a bottleneck that remains, the backlog never reaches this group.
            if plan.blocked.is_some() && average.busy <= upper {
                continue;
            }
            let undo = self.check_scale_up(busiest).and_then(|()| self.review_last_rescale(group, busiest));
            match undo.and_then(|undo| undo.map_or_else(|| self.scale_up(group, busiest, &graph), Ok)) {
                Ok(change) => {
                    graph.set_parallelism(&change.parallelism);
                    plan.up.push(change);
                }
                Err(hold) => _ = plan.blocked.get_or_insert(hold),
            }
        }
        plan
    }

    /// Fails if more subtasks would not help.
    fn check_scale_up(&self, busiest: &Member<'_>) -> Result<(), Hold> {
        let job = &self.observation.job;
        let vertex = busiest.vertex;
        if busiest.loads.average.rate <= 0.0 {
            return Err(Hold::new("stalled", format!("{} is busy but processes no records.", vertex.name())));
        }
        let is_partitioned = job.graph.edges.iter().any(|edge| {
            edge.target == busiest.index
                && matches!(edge.ship, ShipStrategy::Hash | ShipStrategy::Custom | ShipStrategy::Global)
        });
        if is_partitioned && let Some(skew) = vertex.busiest().and_then(|task| slow::skew(vertex, task)) {
            return Err(Hold::new("skewed-key", format!("{} {}", skew.cause, skew.next_step)));
        }
        Ok(())
    }

    /// Returns the change that undoes the last scale-up if that did not help. Fails while an undone or failed one prevents the next.
    fn review_last_rescale(&self, group: &[Member<'_>], busiest: &Member<'_>) -> Result<Option<Change>, Hold> {
        let Observation { job, rescale, undone_scale_up, .. } = self.observation;
        let request = rescale.map(|rescale| rescale.request).or(*undone_scale_up);
        let last = request.and_then(|request| Record::decode(request, job.graph));
        let Some(last) = last.filter(|last| last.is_undo || last.to > last.from) else { return Ok(None) };
        let elapsed_ms = job.now_ms.abs_diff(last.at_ms);
        let given_up = rescale.and_then(|rescale| rescale.given_up.as_ref());
        if let Some(error) = given_up.filter(|_| !last.is_undo && elapsed_ms < FAILED_BACKOFF_MS) {
            return Err(Hold::new("failed", format!("The last scale-up was abandoned: {error}")));
        }
        let threshold = self.settings.effectiveness_min.filter(|_| elapsed_ms < INEFFECTIVE_BACKOFF_MS);
        let Some((threshold, scaled)) = threshold.zip(group.iter().find(|member| member.index == last.vertex)) else {
            return Ok(None);
        };
        let load = Load { busy: busiest.loads.average.busy, ..scaled.loads.average };
        let capacity = load.capacity();
        let ineffective = |from, to, outcome: &str| {
            let name = scaled.vertex.name();
            Hold::new("ineffective", format!("Scaling {name} from {from} to {to} subtasks did not help{outcome}."))
        };
        if last.is_undo {
            // Records may have become more expensive after the scale-up, which then only seemed not to help.
            let expected = capacity * scaled.speedup(last.from);
            let had_helped =
                expected > capacity && last.capacity - capacity >= (expected - capacity) * threshold.midpoint(1.0);
            let applies = scaled.parallelism() >= last.to && !had_helped;
            return if applies { Err(ineffective(last.to, last.from, ", and was undone")) } else { Ok(None) };
        }
        let expected = last.capacity / scaled.speedup(last.from);
        if busiest.parallelism() != last.to || capacity - last.capacity >= (expected - last.capacity) * threshold {
            return Ok(None);
        }
        let to = last.from.max(self.settings.parallelism_min);
        if to >= scaled.parallelism() {
            let outcome = format!(": its capacity went from {:.0} to {capacity:.0} records/s", last.capacity);
            return Err(ineffective(last.from, last.to, &outcome));
        }
        let before = |member: &Member<'_>| {
            let earlier = rescale.and_then(|it| it.before.iter().find(|(vertex, _)| *vertex == member.vertex.about.id));
            earlier.map_or(0, |(_, parallelism)| *parallelism)
        };
        Ok(Some(Change {
            record: Record { is_undo: true, ..self.record(scaled, load, to) },
            parallelism: changes(group, |member| member.parallelism().min(to.max(before(member)))),
        }))
    }

    /// `graph` includes the scale-ups of other groups.
    fn scale_up(&self, group: &[Member<'_>], busiest: &Member<'_>, graph: &JobGraph) -> Result<Change, Hold> {
        let blocked = |kind, why: &str| Hold::new(kind, format!("{} is overloaded, but {why}.", busiest.vertex.name()));
        let current = busiest.parallelism();
        let max = busiest.constraints.max_parallelism.min(self.settings.parallelism_max);
        if current < max && busiest.constraints.limit() <= current {
            return Err(blocked("no-splits", "its source has too few splits for more subtasks"));
        } else if busiest.speedup(max) <= 1.0 {
            return Err(blocked("max-parallelism", &format!("its parallelism is limited to {max}")));
        }
        // A single subtask among parallel vertices is deliberate, for example to keep an order.
        let is_parallel = group.iter().any(|member| member.parallelism() > 1);
        let limit = |member: &Member<'_>| {
            let is_single = is_parallel && member.parallelism() == 1;
            if is_single && member.constraints.pipeline != busiest.constraints.pipeline {
                1
            } else {
                member.constraints.limit()
            }
        };
        let raised = |to: u32| changes(group, |member| to.min(limit(member)).max(member.parallelism()));
        let slots_max = self.observation.job.graph.slots_needed().saturating_add(self.observation.available_slots);
        let factor = busiest.peak().scale_factor(self.settings.utilization_target);
        let factor = factor.min(1.0 + self.settings.scale_up_factor_max);
        let mut graph = graph.clone();
        let mut to = current;
        for candidate in current + 1..=max.min(busiest.constraints.limit()) {
            graph.set_parallelism(&raised(candidate));
            if graph.slots_needed() > slots_max {
                break;
            }
            if busiest.speedup(candidate) > busiest.speedup(to) {
                to = candidate;
            }
            if busiest.speedup(to) >= factor && to >= self.settings.parallelism_min {
                break;
            }
        }
        if to == current {
            return Err(blocked("no-slots", "too few slots are available to scale it up"));
        }
        Ok(Change { record: self.record(busiest, busiest.peak(), to), parallelism: raised(to) })
    }

    fn scale_down(&self, group: &[Member<'_>], busiest: &Member<'_>) -> Option<Change> {
        let settings = self.settings;
        let peak = busiest.peak();
        let is_behind = |load: Load| load.arrival + load.catch_up > load.rate * BEHIND_FACTOR + 1.0;
        if peak.busy_at(peak.arrival + peak.catch_up).max(busiest.loads.recent.busy) >= settings.utilization_min
            || group.iter().any(|member| is_behind(member.loads.average))
        {
            return None;
        }
        let widest = group.iter().max_by_key(|member| (member.parallelism(), member.index == busiest.index))?;
        let current = widest.parallelism();
        let removable = (f64::from(current) * settings.scale_down_factor_max) as u32;
        let factor = peak.scale_factor(settings.utilization_target);
        // Any member may account for most of the work that moves to the remaining threads.
        let suffices = |to: &u32| group.iter().all(|member| member.speedup(member.parallelism().min(*to)) >= factor);
        let to = ((current - removable).max(settings.parallelism_min)..current).find(suffices)?;
        Some(Change {
            record: self.record(widest, Load { busy: peak.busy, ..widest.peak() }, to),
            parallelism: changes(group, |member| member.parallelism().min(to)),
        })
    }

    fn record(&self, member: &Member<'_>, load: Load, to: u32) -> Record {
        Record {
            at_ms: self.observation.job.now_ms,
            vertex: member.index,
            from: member.parallelism(),
            to,
            required: load.arrival + load.catch_up,
            capacity: load.capacity(),
            is_undo: false,
        }
    }
}

fn changes(group: &[Member<'_>], parallelism: impl Fn(&Member<'_>) -> u32) -> VertexParallelism {
    let changed = group.iter().filter(|member| parallelism(member) != member.parallelism());
    changed.map(|member| (member.vertex.about.id, parallelism(member))).collect()
}
