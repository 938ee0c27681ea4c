//! Measurements, each with a comparison: `data` (throughput of jobs, beside the same work written by hand), `nexmark` (the same with text,
//! structs and enums), `control` (start-up, idle memory, submission), `failover` (kills, hand-overs and commits, beside etcd), `kafka` (jobs
//! with Apache Kafka, beside rdkafka and Flink), `back_pressure` (commands behind a slow operator, beside Flink), `scale` (wide jobs
//! and large clusters) and `web_ui` (pages and viewers). Each program stands alone; here is what several use.

pub mod flink;
pub mod processor;
pub mod stats;
pub mod steady;
