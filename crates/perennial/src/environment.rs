//! The environment a job is built in.

use std::cell::{RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use perennial_runtime::ExecutableJob;
use perennial_types::config::{Origin, options, shown};
use perennial_types::{Configuration, JobGraph, PlanRequest, Record, ShipStrategy, local_path};

use crate::JobError;
use crate::graph::code::{AnyRoute, BuildHead, NodeCode, OutputCode, RecordCode, Records};
use crate::graph::{self, Chaining, GraphCode, NodeId, NodeKind, OutputType, StreamEdge, StreamGraph, StreamNode};
use crate::stream::Port;

type SubmissionCheck = Box<dyn FnOnce(&JobGraph) -> Result<(), JobError>>;

/// Where a job begins: makes sources, holds the job's settings. Flink's `StreamExecutionEnvironment`.
///
/// Cheap to clone; all clones are the same environment.
#[derive(Clone)]
pub struct StreamExecutionEnvironment {
    builder: Rc<RefCell<Builder>>,
}

/// What the calls on streams add to.
struct Builder {
    origin: EnvironmentOrigin,
    /// Options from outside, and those the job sets.
    options: Configuration,
    /// Directory of the files that came with the job to a cluster; none when it runs in this process.
    files: Option<PathBuf>,
    /// Options the job set itself.
    own_options: BTreeMap<String, String>,
    parallelism: u32,
    graph: StreamGraph,
    code: GraphCode,
    /// What was wrong, in order; the first is reported.
    errors: Vec<JobError>,
    submission_checks: Vec<SubmissionCheck>,
}

/// Who runs what is built.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum EnvironmentOrigin {
    /// The registry: the job runs when its builder returned.
    Registry,
    /// `StreamExecutionEnvironment::local`: the caller runs it.
    Local,
}

impl Builder {
    /// After the job set an option: what is in force goes with the JobGraph, and holds for what is built from here on.
    fn take_over_options(&mut self, key: &str) {
        let in_force = self.options.overrides().remove(key);
        self.own_options.extend(in_force.map(|value| (key.to_owned(), value)));
        if key == options::PARALLELISM_DEFAULT.key {
            self.parallelism = self.options.get(&options::PARALLELISM_DEFAULT).get();
        }
        self.read_graph_options();
    }

    /// Options that are settings of the graph.
    fn read_graph_options(&mut self) {
        self.graph.chaining = self.options.get(&options::OPERATOR_CHAINING);
        self.graph.max_parallelism = u32::try_from(self.options.get(&options::PIPELINE_MAX_PARALLELISM)).ok();
        if let Some(name) = self.options.get(&options::PIPELINE_NAME) {
            self.graph.job_name = name;
        }
    }
}

impl StreamExecutionEnvironment {
    /// An environment whose job runs in this process when [`execute`](Self::execute) is called. For tests and tools;
    /// parallelism is the number of processors unless it is set.
    pub fn local() -> Self {
        let processors = std::thread::available_parallelism().map_or(1, |count| count.get() as u32);
        Self::new(Configuration::new(), processors, EnvironmentOrigin::Local)
    }

    /// The environment of a job that a registry plans; `files` came with it to a cluster.
    pub(crate) fn for_request(job: &str, request: &PlanRequest, files: Option<PathBuf>) -> Result<Self, JobError> {
        let mut configuration = Configuration::new();
        for (key, value) in &request.config {
            configuration.set(key, value, Origin::Flag(format!("-D {key}={}", shown(key, value))))?;
        }
        let parallelism = configuration.get(&options::PARALLELISM_DEFAULT).get();
        let env = Self::new(configuration, parallelism, EnvironmentOrigin::Registry);
        env.set_job_name(job);
        env.builder().files = files;
        Ok(env)
    }

    fn new(configuration: Configuration, parallelism: u32, origin: EnvironmentOrigin) -> Self {
        let mut builder = Builder {
            origin,
            options: configuration,
            files: None,
            own_options: BTreeMap::new(),
            parallelism,
            graph: StreamGraph { job_name: "job".to_owned(), ..StreamGraph::default() },
            code: GraphCode::default(),
            errors: Vec::new(),
            submission_checks: Vec::new(),
        };
        builder.read_graph_options();
        Self { builder: Rc::new(RefCell::new(builder)) }
    }

    /// Sets the parallelism of operators made from here on that set none themselves.
    ///
    /// By default that is `parallelism.default`, the `-p` of `perennial run`.
    pub fn set_parallelism(&self, parallelism: u32) -> &Self {
        if parallelism == 0 {
            self.fail(JobError::job("parallelism 0 is not valid", "`set_parallelism` takes 1 or more"));
        } else {
            self.builder().parallelism = parallelism;
        }
        self
    }

    /// The parallelism of operators that set none themselves.
    pub fn parallelism(&self) -> u32 {
        self.builder.borrow().parallelism
    }

    /// Sets the number of key groups, in `1..=32768`, of operators that set none themselves.
    ///
    /// By default it follows from the parallelism. It is fixed for a job's life: keyed state is stored under it.
    pub fn set_max_parallelism(&self, max_parallelism: u32) -> &Self {
        self.set_option(options::PIPELINE_MAX_PARALLELISM.key, &max_parallelism.to_string())
    }

    /// Runs every operator as a task of its own.
    pub fn disable_operator_chaining(&self) -> &Self {
        self.set_option(options::OPERATOR_CHAINING.key, "false")
    }

    /// Sets the longest time a record waits in a batch that is not full; zero sends every batch at once.
    pub fn set_buffer_timeout(&self, timeout: Duration) -> &Self {
        self.set_option(options::BUFFER_TIMEOUT.key, &format!("{} us", timeout.as_micros()))
    }

    /// Takes a checkpoint of the job every `interval`; a task that fails then goes on from the last complete one.
    pub fn enable_checkpointing(&self, interval: Duration) -> &Self {
        self.set_option(options::CHECKPOINTING_INTERVAL.key, &format!("{} us", interval.as_micros()))
    }

    /// How often a checkpoint is taken; `None` when none is. Sinks are chosen by it.
    pub fn checkpointing_interval(&self) -> Option<Duration> {
        self.builder.borrow().options.checkpointing_interval()
    }

    /// How often watermarks are emitted; zero is never.
    pub(crate) fn auto_watermark_interval(&self) -> Duration {
        self.builder.borrow().options.get(&options::AUTO_WATERMARK_INTERVAL)
    }

    /// Sets how often watermarks are emitted, for streams that get event time from here on; zero emits none before the end of
    /// the input.
    pub fn set_auto_watermark_interval(&self, interval: Duration) -> &Self {
        self.set_option(options::AUTO_WATERMARK_INTERVAL.key, &format!("{} us", interval.as_micros()))
    }

    /// Sets an option of the job under its Flink key; options given at submission win.
    pub fn set_option(&self, key: &str, value: &str) -> &Self {
        let mut builder = self.builder();
        // Checked under a name that says where it is, then set as something weaker than what was given at submission.
        let origin = Origin::Flag(format!("set_option({key:?}, {:?})", shown(key, value)));
        let weaker = Origin::File { path: "the job".to_owned(), line: 0 };
        let checked = Configuration::new().set(key, value, origin);
        match checked.and_then(|()| builder.options.set(key, value, weaker)) {
            Ok(()) => builder.take_over_options(key),
            Err(error) => builder.errors.push(error.into()),
        }
        drop(builder);
        self
    }

    /// The value of an option that was given at submission or to [`set_option`](Self::set_option). Neither defaults nor the
    /// cluster's configuration are included.
    pub fn option(&self, key: &str) -> Option<String> {
        self.effective_options().remove(key)
    }

    /// The job's name in listings. For `perennial-sql`.
    #[doc(hidden)]
    pub fn job_name(&self) -> String {
        self.builder().graph.job_name.clone()
    }

    /// Names the job in listings; `pipeline.name` given at submission wins. By default it is the name it is registered under.
    pub fn set_job_name(&self, name: &str) -> &Self {
        let mut builder = self.builder();
        if builder.options.get(&options::PIPELINE_NAME).is_none() {
            builder.graph.job_name = name.to_owned();
        }
        drop(builder);
        self
    }

    /// Where a file is that came with the job: by `perennial run --files`, or behind the first in `--jars` of
    /// `perennial standalone-job`. What Flink's `DistributedCache` is for: models, lookup tables, certificates.
    ///
    /// The builder runs in every process that runs tasks, so functions may take the path with them, or what was read from it:
    ///
    /// ```no_run
    /// # use perennial::prelude::*;
    /// # fn build(env: &StreamExecutionEnvironment) -> Result<(), JobError> {
    /// let names = std::fs::read_to_string(env.cached_file("names.txt")?).map_err(JobError::other)?;
    /// env.from_sequence(0..10).map(move |line| names.lines().nth(line as usize).map(str::to_owned)).print();
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Without a cluster it is looked for in the working directory.
    pub fn cached_file(&self, name: &str) -> Result<PathBuf, JobError> {
        let path = self.builder.borrow().files.as_deref().unwrap_or(Path::new("")).join(name);
        if path.is_file() {
            return Ok(path);
        }
        let remedy = "attach the file with `perennial run --files FILE` or `perennial standalone-job --jars JOB,FILE`; \
            without a cluster, run the job in the file's directory";
        Err(JobError::job(format!("no file `{name}` is attached to the job"), remedy))
    }

    /// Runs the job in this process and waits for its end.
    ///
    /// Only for an environment made by [`local`](Self::local): a registered job's builder returns, and its registry or the
    /// cluster runs what it built. What was built stays, and runs again with the next call.
    pub fn execute(&self, job_name: &str) -> Result<crate::JobResult, JobError> {
        if self.builder.borrow().origin == EnvironmentOrigin::Registry {
            return Err(JobError::job(
                "`execute` was called in a registered job (one added to a `JobRegistry`)",
                "return from the job's builder function instead: Perennial then runs the job",
            ));
        }
        self.set_job_name(job_name);
        let job = self.executable()?;
        let result = crate::roles::local::run(&job, self.effective_options())?;
        if !result.bad_records.is_empty() {
            eprintln!("job `{}`: {}", job.graph.name, result.bad_records);
        }
        Ok(result)
    }

    /// Whether both are clones of one.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Rc::ptr_eq(&self.builder, &other.builder)
    }

    /// Whether the caller runs what is built.
    pub(crate) fn is_local(&self) -> bool {
        self.builder.borrow().origin == EnvironmentOrigin::Local
    }

    /// Options from outside and the job's own, under Flink's keys.
    pub(crate) fn effective_options(&self) -> BTreeMap<String, String> {
        self.builder.borrow().options.overrides()
    }

    /// What was built, planned.
    pub(crate) fn job_graph(&self) -> Result<JobGraph, JobError> {
        self.plan().map(|plan| plan.graph)
    }

    /// What was built, ready to run.
    pub(crate) fn executable(&self) -> Result<ExecutableJob, JobError> {
        let plan = self.plan()?;
        Ok(graph::executable(plan, self.builder.borrow().code.clone()))
    }

    fn plan(&self) -> Result<graph::Plan, JobError> {
        let mut builder = self.builder();
        if !builder.errors.is_empty() {
            return Err(builder.errors.remove(0));
        }
        let mut own_options = builder.own_options.clone();
        if builder.graph.is_bounded() {
            own_options.insert(options::PIPELINE_BOUNDED.key.to_owned(), true.to_string());
        }
        if builder.graph.nodes.iter().any(|node| node.assigns_watermarks) {
            // A restore checks the stored watermarks by these. The graphs of older releases have no limit, like their jobs.
            let (limit, accepts) =
                (&options::WATERMARK_MAX_FUTURE_SKEW, &options::STATE_RECOVERY_ACCEPT_INEXACT_OUTPUT);
            let mut given = builder.options.overrides();
            own_options
                .insert(limit.key.to_owned(), given.remove(limit.key).unwrap_or_else(|| limit.default.to_owned()));
            own_options.extend(given.remove_entry(accepts.key));
        }
        graph::plan(&builder.graph, own_options)
    }

    fn builder(&self) -> RefMut<'_, Builder> {
        self.builder.borrow_mut()
    }

    /// Where the files of an operator are on the machines of its tasks: `file:/a` is `/a`. A job is refused whose files would be elsewhere than its
    /// user expects. For libraries of operators.
    pub fn local_files(&self, operator: &str, path: &Path) -> PathBuf {
        let local = path.to_str().map_or(Ok(path), |text| local_path(text).map(Path::new));
        let is_of_cluster = self.builder.borrow().files.is_some();
        let problem = match local {
            Ok(local) if local.is_relative() && is_of_cluster => {
                format!("`{}` is a relative path, and tasks run in the directory of their TaskManager", path.display())
            }
            Ok(local) => return local.to_owned(),
            Err(scheme) => {
                format!("`{}`: files of scheme `{scheme}` are not supported", path.display())
            }
        };
        self.fail(JobError::operator(
            operator,
            problem,
            "specify an absolute path that all TaskManagers can access, such as a shared mount",
        ));
        path.to_owned()
    }

    /// Runs `check` where the job is planned for a cluster, and refuses the job if it fails. Executors and local runs skip it. For
    /// connectors that ask a server about names and rights: they should answer within seconds, and pass if the server is unreachable.
    pub fn check_at_submission(&self, check: impl FnOnce() -> Result<(), JobError> + 'static) {
        self.check_graph_at_submission(|_| check());
    }

    /// The same for a check that depends on the whole job. For `perennial-connectors`.
    #[doc(hidden)]
    pub fn check_graph_at_submission(&self, check: impl FnOnce(&JobGraph) -> Result<(), JobError> + 'static) {
        self.builder().submission_checks.push(Box::new(check));
    }

    pub(crate) fn run_submission_checks(&self, graph: &JobGraph) -> Result<(), JobError> {
        let checks = std::mem::take(&mut self.builder().submission_checks);
        checks.into_iter().try_for_each(|check| check(graph))
    }

    /// Remembers what is wrong with the job; planning it then fails with the first of these. For libraries of operators, whose calls
    /// return streams.
    pub fn fail(&self, error: JobError) {
        self.builder().errors.push(error);
    }

    /// Adds a node with one main output, or none when `output` is `None`.
    pub(crate) fn add_node(
        &self,
        kind: NodeKind,
        name: &str,
        code: NodeCode,
        input_type: &'static str,
        output: Option<(&'static str, std::sync::Arc<dyn RecordCode>)>,
    ) -> NodeId {
        let mut builder = self.builder();
        let parallelism = builder.parallelism;
        let mut outputs = Vec::new();
        let mut output_codes = Vec::new();
        if let Some((record_type, records)) = output {
            outputs.push(OutputType { tag: None, record_type });
            output_codes.push(OutputCode { tag: String::new(), records });
        }
        builder.graph.nodes.push(StreamNode {
            kind,
            operator: name.to_owned(),
            name: name.to_owned(),
            uid: None,
            enumerates: None,
            is_bounded: false,
            assigns_watermarks: false,
            alignment: None,
            state_version: 0,
            states: Vec::new(),
            migrations: Vec::new(),
            parallelism,
            parallel: true,
            max_parallelism: None,
            slot_sharing_group: None,
            chaining: Chaining::Always,
            input_type,
            outputs,
        });
        builder.code.nodes.push(code);
        builder.code.outputs.push(output_codes);
        builder.graph.nodes.len() - 1
    }

    /// Leads a stream into a node.
    pub(crate) fn connect(&self, ports: &[Port], target: NodeId) {
        let mut builder = self.builder();
        for port in ports {
            let (ship, route): (Option<ShipStrategy>, Option<AnyRoute>) = match &port.partition {
                None => (None, None),
                Some(partition) => (Some(partition.ship), partition.route.clone()),
            };
            builder.graph.edges.push(StreamEdge { source: port.node, output: port.output, target, ship });
            builder.code.routes.push(route);
        }
    }

    /// The side output of a node with this name, made when it is asked for first. `Err` when it is of another type.
    pub(crate) fn side_output<S: Record>(&self, node: NodeId, tag: &str) -> Option<usize> {
        let mut builder = self.builder();
        let record_type = std::any::type_name::<S>();
        let (mut index, mut name, mut other_type) = (0, String::new(), None);
        if let Some(node) = builder.graph.nodes.get_mut(node) {
            name.clone_from(&node.name);
            match node.outputs.iter().position(|output| output.tag.as_deref() == Some(tag)) {
                Some(at) => {
                    index = at;
                    other_type = node.outputs.get(at).map(|output| output.record_type).filter(|ty| *ty != record_type);
                }
                None => {
                    index = node.outputs.len();
                    node.outputs.push(OutputType { tag: Some(tag.to_owned()), record_type });
                }
            }
        }
        if let Some(other) = other_type {
            let problem = format!(
                "side output `{tag}` is read as {record_type} and as {other}, but can have only one \
                type"
            );
            builder.errors.push(JobError::operator(
                &name,
                problem,
                "use the same `OutputTag` for every read of this side output",
            ));
            return None;
        }
        if let Some(outputs) = builder.code.outputs.get_mut(node)
            && outputs.len() == index
        {
            outputs.push(OutputCode { tag: tag.to_owned(), records: Records::<S>::code() });
        }
        Some(index)
    }

    /// Changes a node.
    pub(crate) fn update(&self, node: NodeId, change: impl FnOnce(&mut StreamNode)) {
        if let Some(node) = self.builder().graph.nodes.get_mut(node) {
            change(node);
        }
    }

    /// Changes the code of the nearest sources upstream of `ports`.
    pub(crate) fn wrap_sources(&self, ports: &[Port], wrap: &dyn Fn(BuildHead) -> BuildHead) {
        let Builder { graph, code, .. } = &mut *self.builder();
        let mut upstream = BTreeSet::from_iter(ports.iter().map(|port| port.node));
        // A node comes after its inputs, so none is visited twice.
        while let Some(node) = upstream.pop_last() {
            if graph.nodes.get(node).is_some_and(|node| node.kind != NodeKind::Source) {
                upstream.extend(graph.edges.iter().filter(|edge| edge.target == node).map(|edge| edge.source));
            } else if let Some(NodeCode::Head(build)) = code.nodes.get_mut(node) {
                *build = wrap(std::sync::Arc::clone(build));
            }
        }
    }

    /// Notes a call that is about one operator, on a stream that is not directly the output of one.
    pub(crate) fn misplaced(&self, ports: &[Port], call: &str) {
        let name = ports.first().map(|port| self.name_of(port.node)).unwrap_or_default();
        let problem = format!(
            "`{call}` was called on a union, a side output or after a partitioner, but it applies only to a single \
             operator"
        );
        let remedy = format!("call `{call}` right after the operator it applies to");
        self.fail(JobError::operator(&name, problem, remedy));
    }

    /// Name of a node.
    pub(crate) fn name_of(&self, node: NodeId) -> String {
        self.builder.borrow().graph.nodes.get(node).map(|node| node.name.clone()).unwrap_or_default()
    }
}
