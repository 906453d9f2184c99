//! `hcube server invite`, and the end of `hcube server init`.

use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::Context as _;
use hcube_api::admin::INVITATION_PREFIX;
use hcube_cli_common::output::Output;
use serde::Serialize;

use super::address::{ServerAddress, host_of, is_loopback};
use super::files::CA;
use super::invitation::JoinInvitation;
use super::peer::OwnPeer;
use crate::install::server::args::InvitationArgs;

/// JSON output.
#[derive(Debug, Serialize)]
struct Invited<'i> {
    /// Address of this server, for `hcube server join`.
    address: &'i str,
    invitation: &'i str,
    /// Name of the static token, for `hcube token revoke`.
    token: &'i str,
    command: &'i str,
}

/// Runs `hcube server invite`.
pub async fn run(args: InvitationArgs, config_dir: &Path, output: &Output) -> anyhow::Result<()> {
    print(&OwnPeer::load(config_dir)?, args, output).await
}

/// Creates an invitation, and prints the command for the next server.
pub async fn print(peer: &OwnPeer, args: InvitationArgs, output: &Output) -> anyhow::Result<()> {
    let ca = peer.files.read(CA)?.with_context(|| {
        format!("{} is missing: invitations need a hypercube with TLS", peer.files.path(CA).display())
    })?;
    let invitation = JoinInvitation::new(&ca, args.expires)?;
    let (name, token) = invitation.token()?;
    let admins = peer.admins(vec![peer.admin_url()?])?;
    let rules = admins.call(async |admin| admin.put_token(&name, &token).await).await?;
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis();
    let has_expired = |end: Option<u64>| end.is_some_and(|end| u128::from(end) < now_ms);
    for (old, rights) in &rules.tokens {
        if old.as_str().starts_with(INVITATION_PREFIX) && has_expired(rights.expires_at_ms) {
            admins.call(async |admin| admin.remove_token(old).await).await?;
        }
    }
    let members = admins.call(async |admin| admin.members().await).await?;
    let identity = peer.identity().await?;
    let member = members.members.iter().find(|member| Some(member.node_id) == identity.node_id);
    let member = member.context("this server is not a member of the hypercube yet")?;
    let address = ServerAddress::parse(&member.client_address)?.to_string();
    let text = invitation.encode()?;
    // All accounts of a machine can see the arguments of a command, but not its environment.
    let command = format!("HCUBE_INVITATION={text} hcube server join {address}");
    if output.is_json() {
        return output.json(&Invited {
            address: &address,
            invitation: &text,
            token: name.as_str(),
            command: &command,
        });
    }
    let how = if is_loopback(host_of(&member.client_address)) {
        "on this machine, run this command with --foreground, and with a --config-dir, --data-dir and --base-port of its own"
    } else {
        "on another machine, install hcube there and run this command in a shell of root"
    };
    output.info(format_args!(
        "to add a server {how}. It contains a secret, and works for {}:\n",
        duration_text(args.expires.as_secs())
    ));
    output.line(command.as_bytes())
}

fn duration_text(seconds: u64) -> String {
    match seconds {
        3600 => "1 hour".into(),
        hours if hours > 3600 && hours % 3600 == 0 => format!("{} hours", hours / 3600),
        minutes if minutes > 60 && minutes % 60 == 0 => format!("{} minutes", minutes / 60),
        seconds => format!("{seconds} s"),
    }
}
