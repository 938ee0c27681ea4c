//! `perennial member add|promote|replace|remove` and `perennial raft transfer-leader`.

use perennial_client::{GroupGateway, GroupMember, MemberChange};
use perennial_types::Configuration;

use super::endpoint;
use crate::args::{Global, MemberCommand};
use crate::failure::{Exit, Failure};
use crate::{output, settings};

fn who(member: &GroupMember) -> String {
    format!("{} ({})", member.name, member.id.0)
}

pub(crate) async fn run(command: MemberCommand, global: &Global, config: &Configuration) -> Result<Exit, Failure> {
    let client = settings::client(global, config).await?;
    match command {
        MemberCommand::List { output } => return endpoint::members(output.format, global, config).await,
        MemberCommand::Add { member } => {
            let Some((name, address)) = member.split_once('=') else {
                let error = anyhow::anyhow!("`{member}` is not a valid member: expected NAME=HOST:PORT");
                return Err(Failure::new(Exit::Usage, error).hint("PORT is the new JobManager's jobmanager.rpc.port"));
            };
            let change = MemberChange::Add { name: name.trim().to_owned(), address: address.trim().to_owned() };
            let added = client.change_member(change).await?;
            let name = &added.member.name;
            let how = if added.was_so {
                "is already a member of the JobManager Raft group"
            } else {
                "added as a non-voting Raft member (learner)"
            };
            output::line(format_args!("{} {how}", who(&added.member)))?;
            let peers: Vec<String> = match endpoint::newest(&client).await {
                Some(status) => {
                    let others = status.members.into_iter().filter(|member| member.id != added.member.id);
                    others.map(|member| format!("{}={}", member.name, member.address)).collect()
                }
                None => vec!["NAME=HOST:PORT".to_owned()],
            };
            let (host, port) = added.member.address.rsplit_once(':').unwrap_or((&added.member.address, "6123"));
            output::line(format_args!(
                "start the new JobManager on its machine, with an empty data directory:\n  perennial jobmanager -D jobmanager.resource-id={name} \\\n    \
                 -D jobmanager.rpc.address={host} -D jobmanager.rpc.port={port} \\\n    \
                 -D jobmanager.raft.peers={}\nthen make it a voter: perennial member promote {name}",
                peers.join(",")
            ))?;
        }
        MemberCommand::Promote { member } => {
            let promoted = client.change_member(MemberChange::Promote(member)).await?;
            let how = if promoted.was_so {
                "is already a voter in the JobManager Raft group"
            } else {
                "is now a voter in the JobManager Raft group"
            };
            output::line(format_args!("{} {how}", who(&promoted.member)))?;
        }
        MemberCommand::Replace { member } => {
            let new = client.change_member(MemberChange::Replace(member)).await?;
            output::line(format_args!(
                "{} replaces the lost JobManager: start it with the same configuration and an empty data directory",
                who(&new.member)
            ))?;
        }
        MemberCommand::Remove { member } => {
            let removed = client.change_member(MemberChange::Remove(member)).await?;
            let how = if removed.was_so { "was already removed" } else { "removed; its process will exit" };
            output::line(format_args!("{} {how}", who(&removed.member)))?;
        }
    }
    Ok(Exit::Done)
}

pub(crate) async fn transfer(to: Option<String>, global: &Global, config: &Configuration) -> Result<Exit, Failure> {
    let done = settings::client(global, config).await?.transfer_leader(to).await?;
    output::line(format_args!(
        "leadership transferred: {} -> {}, leader epoch {} -> {}, {} ms without a leader",
        who(&done.from),
        who(&done.to),
        done.old_epoch,
        done.new_epoch,
        done.gap_ms
    ))?;
    Ok(Exit::Done)
}
