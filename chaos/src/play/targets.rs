//! From the words of a step to the nodes that it hits.

use std::collections::BTreeSet;

use anyhow::Context;

use super::Play;
use crate::backend::{Kind, Node};
use crate::evidence::Stop;
use crate::scenario::Target;

impl Play<'_> {
    /// A single node is chosen by the seed among those without a fault. TaskManagers that run the job come first.
    pub(super) fn resolve(&mut self, target: &Target) -> Result<Vec<Node>, Stop> {
        self.identify_containers();
        let nodes = |kind, names: Vec<String>| names.into_iter().map(|name| Node { kind, name }).collect::<Vec<_>>();
        let (jobmanagers, taskmanagers) =
            (Vec::from_iter(self.jobmanagers.clone()), Vec::from_iter(self.allowed_taskmanagers()));
        Ok(match target {
            Target::Leader => {
                let name = self.wait("a leader", |play, now| play.leader(now, &[]))?;
                // A cluster that already runs may have members that the command was not given.
                nodes(Kind::JobManager, jobmanagers.into_iter().filter(|given| *given == name).collect())
            }
            Target::Followers => {
                let leader = self.wait("a leader", |play, now| play.leader(now, &[]))?;
                nodes(Kind::JobManager, jobmanagers.into_iter().filter(|name| *name != leader).collect())
            }
            Target::JobManagers => nodes(Kind::JobManager, jobmanagers),
            Target::TaskManagers => nodes(Kind::TaskManager, taskmanagers),
            Target::Machines => nodes(Kind::Machine, taskmanagers),
            Target::All => [nodes(Kind::JobManager, jobmanagers), nodes(Kind::Machine, taskmanagers)].concat(),
            Target::Follower => self.resolve(&Target::Followers).map(|all| self.one_of(all))?,
            Target::JobManager => self.one_of(nodes(Kind::JobManager, jobmanagers)),
            Target::TaskManager => self.one_host(nodes(Kind::TaskManager, taskmanagers)),
            Target::Machine => self.one_host(nodes(Kind::Machine, taskmanagers)),
            Target::Executor => self.one_host(nodes(Kind::Executor, taskmanagers)),
            Target::Named(name) => {
                let (kind, all) = if name.starts_with("jm-") {
                    (Kind::JobManager, jobmanagers)
                } else {
                    (Kind::TaskManager, taskmanagers)
                };
                // Containers and pods have other names, and are counted in their order.
                let counted = name
                    .get(3..)
                    .and_then(|number| number.parse::<usize>().ok()?.checked_sub(1))
                    .and_then(|index| all.get(index));
                let found = all.iter().find(|known| *known == name).or(counted);
                nodes(
                    kind,
                    vec![
                        found
                            .with_context(|| {
                                format!(
                                    "the cluster has no JobManager or TaskManager \
                    named {name}"
                                )
                            })?
                            .clone(),
                    ],
                )
            }
            Target::Variable(name) => self.variables.get(name).cloned().with_context(|| {
                format!("the scenario uses the variable `${name}`, but no `let {name} = …` step has run yet")
            })?,
            Target::Several(targets) => {
                targets.iter().map(|target| self.resolve(target)).collect::<Result<Vec<_>, _>>()?.concat()
            }
        })
    }

    fn hosts(&self) -> BTreeSet<String> {
        self.journal.now().seen.as_ref().map(|seen| seen.hosts.clone()).unwrap_or_default()
    }

    /// Of a cluster that already runs, faults hit only the TaskManagers that run the job now.
    fn allowed_taskmanagers(&self) -> BTreeSet<String> {
        if self.is_given() { self.hosts() } else { self.taskmanagers.clone() }
    }

    fn one_of(&mut self, mut nodes: Vec<Node>) -> Vec<Node> {
        nodes.retain(|node| !self.is_away(node));
        Vec::from_iter(self.random.pick(&nodes).cloned())
    }

    fn one_host(&mut self, nodes: Vec<Node>) -> Vec<Node> {
        let hosts = self.hosts();
        let hosting: Vec<Node> =
            nodes.iter().filter(|node| hosts.contains(&node.name) && !self.is_away(node)).cloned().collect();
        self.one_of(if hosting.is_empty() { nodes } else { hosting })
    }
}
