//! Requests that change the metadata, at its leader.

use hcube_core::ids::{Incarnation, NodeId, ShardId};
use hcube_core::limits;
use hcube_core::meta::change::NewMember;
use hcube_metadata::{Change, ChangeError, MetaCommand, Topic};
use hcube_protocol::request::{Error, Request};

use crate::kernel::calls::call::Blocked;
use crate::kernel::context::Context;
use crate::kernel::step::LeaderStep;

/// Decides how to handle a change of the metadata.
pub(crate) fn metadata_step(cx: &Context<'_>, request: &Request) -> Result<LeaderStep, Blocked> {
    let command = match request.clone() {
        Request::CreateTopic { name, id, partitions, retention, owner } => {
            let (version, groups) = (0, Vec::new());
            MetaCommand::CreateTopic(Topic { id, name, partitions, retention, version, owner, groups })
        }
        Request::AlterTopic { name, id, retention, partitions } => {
            MetaCommand::AlterTopic { name, id, retention, partitions }
        }
        Request::PutTopic { topic, is_new, annotations } => {
            MetaCommand::PutTopic { topic: (*topic).into(), is_new, annotations }
        }
        Request::UpdateTopic(update) => MetaCommand::UpdateTopic(*update),
        Request::DeleteTopic { name, id } => MetaCommand::DeleteTopic { name, id },
        Request::Change(change) => {
            check_change(cx, &change)?;
            MetaCommand::Change(change)
        }
        // Such a change can never be applied, and would only fill the log.
        Request::ChangeAccess(change) if change.encoded_bytes() > limits::ACCESS_BYTES_MAX => {
            return Err(Error::AccessTooLarge.into());
        }
        Request::ChangeAccess(change) => MetaCommand::Access(change),
        Request::ChangeAccounts(change) if change.encoded_bytes() > limits::USERS_BYTES_MAX => {
            return Err(Error::AccessTooLarge.into());
        }
        Request::ChangeAccounts(change) => MetaCommand::Accounts(*change),
        Request::EditGroup(edit) => MetaCommand::EditGroup(*edit),
        Request::ChangeArchive(change) => MetaCommand::Archive(*change),
        Request::ChangeLosses(change) => MetaCommand::Losses(*change),
        Request::PutGroup { topic, id, name, settings } => {
            MetaCommand::PutGroup { topic, id, name, settings }
        }
        Request::DeleteGroup { topic, id, group } => MetaCommand::DeleteGroup { topic, id, group },
        other => unreachable!("not a change of the metadata: {other:?}"),
    };
    let bytes = command.encode();
    if MetaCommand::decode(bytes.clone()).is_err() {
        // Reject commands that do not decode: followers could not apply them.
        return Err(Error::Invalid("metadata command".to_owned()).into());
    }
    Ok(LeaderStep::ProposeMetadata(bytes))
}

/// Validates a change with information that only the leader of the metadata shard has.
fn check_change(cx: &Context<'_>, change: &Change) -> Result<(), Error> {
    match change {
        Change::AddMember(NewMember { replaces: Some(node), incarnation, .. })
            if is_alive(cx, *node) && !is_member_disk(cx, *incarnation) =>
        {
            Err(Error::Change(ChangeError::Alive(*node)))
        }
        // Only valid without a leader, see `force_recovery`.
        Change::RecoverMetadata { .. } => Err(Error::Change(ChangeError::Placement(ShardId::META))),
        _ => Ok(()),
    }
}

fn is_alive(cx: &Context<'_>, node: NodeId) -> bool {
    node == cx.env.node || cx.env.connected_nodes().any(|connected| connected == node)
}

fn is_member_disk(cx: &Context<'_>, incarnation: Incarnation) -> bool {
    cx.env.meta.members.values().any(|member| member.incarnation == incarnation)
}
