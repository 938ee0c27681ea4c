//! Carries out the steps of a scenario.

use std::time::Duration;

use anyhow::{Context, ensure};
use perennial_cluster::Held;

use super::Play;
use super::faults::{Cure, ways};
use crate::backend::{Act, Kind, Node};
use crate::evidence::Stop;
use crate::scenario::{Condition, DiskFault, Fault, Step, Target};

/// Time between two tries of `until`.
const AGAIN_AFTER: Duration = Duration::from_millis(50);

impl Play<'_> {
    pub(super) fn steps(&mut self, steps: &[Step]) -> Result<(), Stop> {
        steps.iter().try_for_each(|step| self.step(step))
    }

    fn step(&mut self, step: &Step) -> Result<(), Stop> {
        match step {
            Step::Fault(fault, time) => {
                let time = time.map(|time| time.draw(&mut self.random));
                if !self.inject(fault, time)? {
                    return Err(Stop::Inconclusive(format!(
                        "cannot inject the scenario's fault number {}: no matching process is available as its target",
                        self.journal.now().faults.len() + 1
                    )));
                }
            }
            Step::Try(step) => {
                if let Step::Fault(fault, time) = &**step {
                    let time = time.map(|time| time.draw(&mut self.random));
                    self.inject(fault, time)?;
                }
            }
            Step::Any(steps) => match self.random.pick(steps) {
                // Random faults leave the group its majority. A fault that finds nobody is left out.
                Some(Step::Fault(fault, time)) => {
                    let time = time.map(|time| time.draw(&mut self.random));
                    if !(hits_one_member(fault) && self.is_group_short()) {
                        self.inject(fault, time)?;
                    }
                }
                step => step.map_or(Ok(()), |step| self.step(step))?,
            },
            Step::Repeat(times, steps) => (0..*times).try_for_each(|_| self.tick().and_then(|()| self.steps(steps)))?,
            Step::Start(target) => {
                let nodes = self.resolve(target)?;
                self.mend(|_, cure| cure.is_of(&nodes), Held::IsReset)?;
            }
            Step::Release(from, to) => {
                let ways = ways(&self.resolve(from)?, &self.resolve(to)?);
                let cures: Vec<Cure> = ways.into_iter().map(|(from, to)| Cure::Way(from, to)).collect();
                self.mend(|_, cure| cures.contains(cure), Held::Arrives)?;
            }
            Step::Heal => self.heal()?,
            Step::Forget(target) => self.resolve(target).map(|nodes| self.forget(&nodes))?,
            Step::Refused(target) => self.resolve(target)?.iter().try_for_each(|node| self.start_in_vain(node))?,
            Step::Wipe(target) => self.resolve(target)?.iter().try_for_each(|node| self.wipe(node))?,
            Step::Wait(condition) => self.wait_until(condition)?,
            Step::Sleep(time) => {
                let time = time.draw(&mut self.random);
                self.sleep(time)?;
            }
            Step::Let(name, target) => {
                _ = self.resolve(target).map(|nodes| self.variables.insert(name.clone(), nodes))?
            }
            Step::Sh(script) => self.must_succeed(script)?,
            Step::Until(script) => self.repeat_until_success(script)?,
            Step::Arm(point, nth) => {
                self.armed = Some(format!("{point} {nth}"));
                self.backend.arm(point, *nth)?;
            }
            Step::Use { released } => {
                let today = std::env::current_exe().ok();
                let binary = if *released { &self.plan.options.released } else { &today };
                self.backend.processes()?.cluster.use_binary(
                    binary.as_ref().context("cannot find the perennial binary that the `use` step selects")?,
                );
            }
        }
        Ok(())
    }

    /// Faults with a time run to their end first.
    pub(super) fn heal(&mut self) -> Result<(), Stop> {
        while self.active.iter().any(|fault| fault.until.is_some()) {
            self.tick()?;
        }
        self.mend(|_, cure| !matches!(cure, Cure::Script(_)), Held::IsReset)?;
        while self.background.iter().any(Option::is_some) {
            self.tick()?;
        }
        self.check_rollout()?;
        self.wait_whole()
    }

    fn is_group_short(&self) -> bool {
        self.jobmanagers.iter().any(|name| self.is_away(&Node { kind: Kind::JobManager, name: name.clone() }))
    }

    fn wait_until(&mut self, condition: &Condition) -> Result<(), Stop> {
        match condition {
            Condition::Checkpoints(count) => self.wait_checkpoints(*count),
            Condition::Leader(except) => {
                let except = except.as_ref().map_or(Ok(Vec::new()), |except| self.resolve(except))?;
                let what = if except.is_empty() { "a leader" } else { "another leader" };
                self.wait(what, |play, now| play.leader(now, &except).map(drop))
            }
            Condition::Progress => self.wait_progress(),
            Condition::CaughtUp => self.wait_caught_up(),
            Condition::Replicated => self.wait_replicated(),
            Condition::Healthy => self.wait_healthy(),
            Condition::Restart => self.wait("the job to restart", |play, now| {
                ensure!(play.running(now)?.restarts > play.restarts, "the job has not restarted");
                Ok(())
            }),
        }
    }

    fn repeat_until_success(&mut self, script: &str) -> Result<(), Stop> {
        let ended = self.wait_unlocked(&format!("`{script}` to succeed"), |play| {
            match play
                .script(script)
                .and_then(|said| if said.is_err() { play.sleep(AGAIN_AFTER).map(|()| said) } else { Ok(said) })
            {
                Ok(said) => said.map(|_| Ok(())),
                Err(stop) => Ok(Err(stop)),
            }
        });
        ended?
    }

    /// The node stays away.
    fn start_in_vain(&mut self, node: &Node) -> Result<(), Stop> {
        self.backend.act(Act::Start, node)?;
        if self.wait_for_exit(node)? {
            Err(Stop::Failed(format!("{node} was expected to fail, but exited without an error")))
        } else {
            Ok(())
        }
    }
}

fn hits_one_member(fault: &Fault) -> bool {
    let (Fault::Kill(target)
    | Fault::Stop(target)
    | Fault::Pause(target)
    | Fault::PowerOff(target)
    | Fault::Foreign(target)
    | Fault::Disk(target, DiskFault::LosingWrites)) = fault
    else {
        return false;
    };
    matches!(target, Target::Leader | Target::Follower | Target::JobManager)
}
