//! `perennial maintenance` and `perennial tm drain`: processes that are to be stopped soon, and serve nobody until then.

use std::time::Duration;

use perennial_client::{Ask, Client, GroupGateway, Instruction, Node, query};
use perennial_types::config::options;
use perennial_types::{Configuration, TaskManagerId, format_duration};
use serde_json::{Value, json};

use super::survey;
use crate::args::{Format, Global, MaintenanceCommand};
use crate::failure::{Exit, Failure};
use crate::{output, settings};

/// How often it is looked whether a TaskManager is empty.
const POLL: Duration = Duration::from_millis(100);

pub(crate) async fn run(command: MaintenanceCommand, global: &Global, config: &Configuration) -> Result<Exit, Failure> {
    let client = settings::client(global, config).await?;
    match command {
        MaintenanceCommand::Enable { member } => {
            client.instruct(Node::JobManager(member.clone()), Instruction::Maintenance(true)).await?;
            output::line(format_args!(
                "{member} is in maintenance: it votes in leader elections but does not become leader, until it \
                 restarts or you run perennial maintenance disable {member}"
            ))?;
        }
        MaintenanceCommand::Disable { member } => {
            client.instruct(Node::JobManager(member.clone()), Instruction::Maintenance(false)).await?;
            output::line(format_args!("{member} can become leader again"))?;
        }
        MaintenanceCommand::Status { output } => status(&client, output.format).await?,
    }
    Ok(Exit::Done)
}

async fn status(client: &Client, format: Format) -> Result<(), Failure> {
    let (view, members) = survey::members(client).await?;
    let rows = view.members.iter().zip(&members).map(|(member, said)| {
        // The JSON keeps its released wording.
        let (in_json, in_table, error) = match said {
            Ok(said) if said.own.maintenance => ("in maintenance", "in maintenance", ""),
            Ok(said) if view.leader == Some(said.from) => ("leads", "leader", ""),
            Ok(_) => ("serves", "follower", ""),
            Err(reason) => ("away", "unreachable", reason.as_str()),
        };
        let json = json!({ "name": member.name, "address": member.address, "state": in_json, "error": error });
        (json, [member.name.clone(), member.address.clone(), in_table.to_owned(), error.to_owned()])
    });
    let (answer, rows): (Vec<Value>, Vec<[String; 4]>) = rows.unzip();
    output::show(format, rows.iter().map(|[name, ..]| name), &answer, || {
        output::table(["NAME", "ADDRESS", "STATE", "ERROR"], rows.clone())
    })
}

/// Has a TaskManager offer no slots, and waits until nobody holds one there.
pub(crate) async fn drain(client: &Client, id: String, undo: bool, config: &Configuration) -> Result<(), Failure> {
    let id = TaskManagerId(id);
    client.instruct(Node::TaskManager(id.clone()), Instruction::Maintenance(!undo)).await?;
    if undo {
        return output::line(format_args!("{id} offers its slots again"));
    }
    let limit = config.get(&options::CLIENT_TIMEOUT);
    let emptied = async {
        loop {
            let all = client.ask(query::TaskManagers).await?;
            let left = all.iter().find(|at| at.id == id).map_or(0, |at| at.slots as usize + at.allocated.len());
            if left == 0 {
                return Ok::<(), Failure>(());
            }
            tokio::time::sleep(POLL).await;
        }
    };
    match tokio::time::timeout(limit, emptied).await {
        Ok(emptied) => emptied?,
        Err(_) => {
            let error = anyhow::anyhow!(
                "jobs still hold slots of the TaskManager {id} \
                after {}",
                format_duration(limit)
            );
            return Err(Failure::new(Exit::TimedOut, error)
                .hint("the drain continues; perennial tm list -o wide shows these jobs"));
        }
    }
    output::line(format_args!(
        "{id} is drained: stop it now, or undo this with perennial tm drain --undo {id}; after a restart it offers its slots again"
    ))
}
