//! How far event time is in each split that a subtask reads.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::horizon::Horizon;
use super::saved::{Saved, SplitTime};
use super::{GeneratorFactory, WatermarkGenerator, WatermarkSettings, millis};

/// Milliseconds without records after which a split is told of as silent.
const SILENT_MS: i64 = 5_000;

/// How long a restored split is read before it is idle again. Records may have arrived while the job was down, and would be late.
const RESTORED_IDLENESS_MS: i64 = 2_000;

/// Event time of one split.
struct Split<T> {
    /// None while the source has said nothing of splits.
    id: Option<u64>,
    generator: Option<Box<dyn WatermarkGenerator<T>>>,
    /// Time of the latest record.
    latest: i64,
    watermark: i64,
    /// The restored watermark that the next look emits.
    pending: i64,
    /// Records came since the last look.
    records_came: bool,
    /// Ms without records, as seen from one look to the next. Time in which the task could not run counts as one interval.
    quiet_ms: i64,
    idle: bool,
}

impl<T> Split<T> {
    fn new(id: Option<u64>, generator: Option<&GeneratorFactory<T>>) -> Self {
        let generator = generator.map(|make| make());
        let (latest, watermark) = (i64::MIN, i64::MIN);
        Self { id, generator, latest, watermark, pending: i64::MIN, records_came: false, quiet_ms: 0, idle: false }
    }

    /// The watermark that trails the latest record by `bound`.
    fn trailing(&self, bound: Option<Duration>) -> Option<i64> {
        bound.map(|bound| self.latest.saturating_sub(millis(bound)).saturating_sub(1))
    }

    /// What the next look makes of the records so far.
    fn periodic(
        &mut self,
        bound: Option<Duration>,
        factory: Option<&GeneratorFactory<T>>,
        horizon: &mut Horizon,
    ) -> i64 {
        let made = match &mut self.generator {
            Some(generator) => generator.on_periodic_emit().filter(|made| self.accepts(*made, factory, horizon)),
            None => self.trailing(bound),
        };
        self.watermark.max(self.pending).max(made.unwrap_or(i64::MIN))
    }

    /// Whether a result of the generator may advance the watermark. If not, the generator is replaced, because it would repeat it.
    #[inline(always)]
    fn accepts(&mut self, watermark: i64, factory: Option<&GeneratorFactory<T>>, horizon: &mut Horizon) -> bool {
        let is_admitted = horizon.admits_watermark(watermark);
        if !is_admitted {
            self.generator = factory.map(|make| make());
        }
        is_admitted
    }

    fn save(
        &mut self,
        settings: WatermarkSettings,
        factory: Option<&GeneratorFactory<T>>,
        horizon: &mut Horizon,
    ) -> SplitTime {
        let pending = if settings.interval.is_zero() {
            self.watermark
        } else {
            self.periodic(settings.out_of_orderness, factory, horizon)
        };
        SplitTime { watermark: self.watermark, pending, quiet_ms: if self.records_came { 0 } else { self.quiet_ms } }
    }

    fn restore(&mut self, time: SplitTime, idleness: Option<Duration>) {
        let quiet_max = idleness.map_or(0, |idleness| (millis(idleness) - RESTORED_IDLENESS_MS).max(0));
        (self.watermark, self.pending, self.quiet_ms) = (time.watermark, time.pending, time.quiet_ms.min(quiet_max));
    }
}

/// The splits of a subtask. A source that has none is one split.
pub(super) struct Splits<T> {
    settings: WatermarkSettings,
    generator: Option<GeneratorFactory<T>>,
    pub(super) horizon: Horizon,
    splits: Vec<Split<T>>,
    /// The split that the next records are from.
    current: usize,
    /// Splits with records that the source has not emitted yet.
    backlog: BTreeSet<u64>,
    /// Whether alignment has paused the whole subtask, and which splits it has paused otherwise.
    all_paused: bool,
    paused: Vec<u64>,
    /// Whether the numbers of the splits mean the same after a restore.
    is_stable: bool,
    /// Until the source has named its splits.
    restored: Option<Saved>,
    /// After a restore: the highest watermark of the splits that are no longer read here.
    inherited: Option<i64>,
}

impl<T> Splits<T> {
    pub(super) fn new(settings: WatermarkSettings, generator: Option<GeneratorFactory<T>>) -> Self {
        let whole = Split::new(None, generator.as_ref());
        let (backlog, paused) = (BTreeSet::new(), Vec::new());
        Self {
            settings,
            generator,
            horizon: Horizon::UNLIMITED,
            splits: vec![whole],
            current: 0,
            backlog,
            all_paused: false,
            paused,
            is_stable: false,
            restored: None,
            inherited: None,
        }
    }

    /// Continues from a checkpoint, before the source has named its splits.
    pub(super) fn restore(&mut self, saved: Saved) {
        self.splits.iter_mut().for_each(|whole| whole.restore(saved.time, self.settings.idleness));
        (self.inherited, self.restored) = (Some(saved.highest), Some(saved));
    }

    /// What a checkpoint has of a subtask that has emitted this watermark; none without splits.
    pub(super) fn save(&mut self, emitted: i64) -> Option<Saved> {
        let (settings, factory, horizon) = (self.settings, self.generator.as_ref(), &mut self.horizon);
        let times =
            Vec::from_iter(self.splits.iter_mut().map(|split| (split.id, split.save(settings, factory, horizon))));
        let lowest = times.iter().map(|(_, time)| *time).reduce(SplitTime::min)?;
        let time =
            SplitTime { watermark: lowest.watermark.max(emitted), pending: lowest.pending.max(emitted), ..lowest };
        let highest = times.iter().map(|(_, time)| time.pending).fold(self.highest_watermark(), i64::max);
        let splits = match &self.restored {
            Some(restored) => restored.splits.clone(),
            None if self.is_stable => times.into_iter().filter_map(|(id, time)| Some((id?, time))).collect(),
            None => BTreeMap::new(),
        };
        Some(Saved { time, highest, splits })
    }

    pub(super) fn set_stable(&mut self) {
        self.is_stable = true;
    }

    pub(super) fn is_generated(&self) -> bool {
        self.generator.is_some()
    }

    /// These are read from now on, and no others. What is known of those that stay is kept.
    pub(super) fn set(&mut self, ids: &[u64]) {
        let restored = self.restored.take();
        self.inherited = self.inherited.map(|_| self.highest_watermark());
        self.splits.retain(|split| split.id.is_some_and(|id| ids.contains(&id)));
        for id in ids {
            if !self.splits.iter().any(|split| split.id == Some(*id)) {
                let mut split = Split::new(Some(*id), self.generator.as_ref());
                if let Some(Saved { time, splits, .. }) = &restored {
                    split.restore(*splits.get(id).filter(|_| self.is_stable).unwrap_or(time), self.settings.idleness);
                }
                self.splits.push(split);
            }
        }
        self.current = 0;
    }

    /// These splits, and no others, have records that the source has not emitted yet.
    pub(super) fn set_backlog(&mut self, ids: &[u64]) {
        self.backlog = ids.iter().copied().collect();
    }

    /// Notes what alignment has paused. Returns whether the paused splits have changed.
    pub(super) fn set_paused(&mut self, all: bool, ids: &[u64]) -> bool {
        self.all_paused = all;
        let has_changed = self.paused != ids;
        ids.clone_into(&mut self.paused);
        has_changed
    }

    /// The splits that are not idle, each with the watermark of its records so far. Alignment cannot wait for the next interval:
    /// a fast source reads hours of event time in it.
    pub(super) fn active(&self) -> Vec<(Option<u64>, i64)> {
        let bound = self.settings.out_of_orderness.filter(|_| self.generator.is_none());
        let active = self.splits.iter().filter(|split| !split.idle || split.records_came);
        active.map(|split| (split.id, split.watermark.max(split.trailing(bound).unwrap_or(i64::MIN)))).collect()
    }

    /// Whether the source has been read for a while and has never emitted a record.
    pub(super) fn never_had_records(&self) -> bool {
        self.splits
            .iter()
            .all(|split| split.watermark == i64::MIN && !split.records_came && split.quiet_ms >= SILENT_MS)
    }

    /// The next records are from this split.
    pub(super) fn turn_to(&mut self, id: u64) {
        // Without a list of splits, all records count as one.
        if self.splits.first().is_some_and(|split| split.id.is_none()) {
            return;
        }
        self.current = self.splits.iter().position(|split| split.id == Some(id)).unwrap_or_else(|| {
            self.splits.push(Split::new(Some(id), self.generator.as_ref()));
            self.splits.len() - 1
        });
    }

    /// Records came, the latest of this time.
    pub(super) fn came(&mut self, latest: i64) {
        if let Some(split) = self.splits.get_mut(self.current) {
            split.latest = split.latest.max(latest);
            split.records_came = true;
        }
    }

    /// Shows records to the generator, up to the first that brings a watermark. Returns how many it has seen then.
    pub(super) fn generate(&mut self, records: &[T], times: &[i64]) -> Option<usize> {
        let split = self.splits.get_mut(self.current)?;
        for (seen, (record, time)) in (1..).zip(records.iter().zip(times)) {
            if !self.horizon.admits(*time) {
                continue;
            }
            (split.records_came, split.idle) = (true, false);
            if let Some(watermark) = split.generator.as_mut()?.on_event(record, *time)
                && watermark > split.watermark
                && split.accepts(watermark, self.generator.as_ref(), &mut self.horizon)
            {
                split.watermark = watermark;
                return Some(seen);
            }
        }
        None
    }

    /// An interval has passed, of which the input was read for `reading`.
    pub(super) fn look(&mut self, reading: Duration) {
        let WatermarkSettings { out_of_orderness, idleness, .. } = self.settings;
        for split in &mut self.splits {
            // A backlog only pauses the count: a busy split whose records are all filtered out has to become idle, too.
            let has_backlog = split.id.is_some_and(|id| self.backlog.contains(&id));
            let is_paused = self.all_paused || split.id.is_some_and(|id| self.paused.contains(&id));
            if std::mem::take(&mut split.records_came) {
                (split.quiet_ms, split.idle) = (0, false);
            } else if has_backlog {
                split.idle = false;
            } else if !is_paused {
                split.quiet_ms = split.quiet_ms.saturating_add(millis(reading));
                split.idle |= idleness.is_some_and(|idleness| split.quiet_ms >= millis(idleness));
            }
            split.watermark = split.periodic(out_of_orderness, self.generator.as_ref(), &mut self.horizon);
        }
    }

    /// How many give no records and are waited for, while others give some.
    pub(super) fn silent(&self) -> usize {
        let is_silent = |split: &&Split<T>| split.quiet_ms >= SILENT_MS && !split.idle;
        let silent = self.splits.iter().filter(is_silent).count();
        if silent < self.splits.len() { silent } else { 0 }
    }

    /// The watermark of the split that is furthest ahead.
    pub(super) fn highest_watermark(&self) -> i64 {
        self.splits.iter().map(|split| split.watermark).chain(self.inherited).max().unwrap_or(i64::MIN)
    }

    /// How far all of them are; none when there is none to wait for.
    pub(super) fn watermark(&self) -> Option<i64> {
        self.splits.iter().filter(|split| !split.idle).map(|split| split.watermark).min()
    }
}
