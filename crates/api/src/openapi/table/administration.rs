//! Endpoints of the administration port.

use http::Method;

use super::super::endpoint::{
    Parameter, ParameterLocation, Port, RequestContent, Route, SchemaOf, SuccessResponse, of,
};
use super::super::operation::OperationId;
use super::{BODY, ROUTING, in_path, in_topic, json_body, json_response, parameter, problems, row};
use crate::accounts::{
    AccessDetails, BlockTarget, PolicyDefinition, RenewToken, SetPassword, TokenDefinition, TokenPatch,
    UserList,
};
use crate::acls::AclList;
use crate::admin::{
    AddMember, Bootstrap, Bootstrapped, ClusterRef, JoinServer, MemberStatus, Members, PatchCluster,
    PeerIdentity, ReadReplicas, Recovered, Removed, ScrubStatus, ServerSecrets, SetReadReplicas, SkipLost,
    StartScrub, UnsafeRecover,
};
use crate::archive::{ArchiveOverview, PutArchive, RequestedCheckpoint, RestoreReport, StartRestore};
use crate::cluster::Rebalance;
use crate::error::Code;
use crate::json::UuidSchema;
use crate::load::{Balancing, SetBalancing};
use crate::quotas::QuotasPatch;
use crate::{media, paths};

pub(super) fn rows() -> Vec<Route> {
    [bootstrap(), members(), cluster(), scrubs(), archive(), access()].concat()
}

fn admin_row(operation: OperationId, method: Method, path: &'static str, summary: &'static str) -> Route {
    Route { port: Port::Admin, ..row(operation, method, path, summary) }
}

/// Responses of this port have no `Hcube-Path`, because its requests are not routed to a slot.
fn response(status: u16, doc: &'static str, schema: SchemaOf) -> SuccessResponse {
    SuccessResponse { headers: Vec::new(), ..json_response(status, doc, schema) }
}

fn in_node() -> Parameter {
    parameter(ParameterLocation::Path, "node_id", of::<u64>(), "Node ID of the member.")
}

/// Problems of all changes of the cluster.
const CHANGE: [Code; 2] = [Code::WrongCluster, Code::DiskFull];
/// Problems of all changes of a member.
const MEMBER: [Code; 2] = [Code::UnknownNode, Code::NodeRetired];

fn bootstrap() -> Vec<Route> {
    vec![
        Route {
            request: json_body(of::<Bootstrap>(), false),
            responses: vec![
                response(201, "The hypercube has been created.", of::<Bootstrapped>()),
                response(
                    200,
                    "The hypercube exists already, with the same founders and settings.",
                    of::<Bootstrapped>(),
                ),
            ],
            problems: problems(&[
                &[
                    Code::WrongCluster,
                    Code::AlreadyBootstrapped,
                    Code::DiskFull,
                    Code::NotReady,
                    Code::Timeout,
                ],
                &BODY,
            ]),
            ..admin_row(OperationId::Bootstrap, Method::POST, paths::BOOTSTRAP, "Create a hypercube")
        },
        Route {
            responses: vec![response(
                200,
                "Incarnation, cluster ID and node ID of this peer.",
                of::<PeerIdentity>(),
            )],
            ..admin_row(OperationId::Identity, Method::GET, paths::IDENTITY, "Identify this peer")
        },
        Route {
            description: "The bearer token is an invitation, which allows only this request, or the administration token. \
                          `hcube server join` writes the response to files and adds the new server.",
            request: json_body(of::<JoinServer>(), false),
            responses: vec![response(200, "The secrets that all servers share.", of::<ServerSecrets>())],
            problems: problems(&[&[Code::NotReady, Code::Internal], &BODY]),
            ..admin_row(OperationId::Join, Method::POST, paths::JOIN, "Get the secrets for a new server")
        },
    ]
}

fn members() -> Vec<Route> {
    vec![
        Route {
            responses: vec![response(200, "The members from the view of this peer.", of::<Members>())],
            problems: vec![Code::NotReady],
            ..admin_row(OperationId::ListMembers, Method::GET, paths::MEMBERS, "List the members")
        },
        Route {
            request: json_body(of::<AddMember>(), false),
            responses: vec![
                response(
                    201,
                    "The peer has been added and will receive an invitation.",
                    of::<MemberStatus>(),
                ),
                response(200, "The peer is a member already.", of::<MemberStatus>()),
            ],
            problems: problems(&[
                &[
                    Code::VertexTaken,
                    Code::NotNext,
                    Code::TooManyPeers,
                    Code::IncarnationUsed,
                    Code::NotReplaced,
                    Code::StillAlive,
                    Code::DrainInProgress,
                ],
                &MEMBER,
                &CHANGE,
                &BODY,
                &ROUTING,
            ]),
            ..admin_row(OperationId::AddMember, Method::POST, paths::MEMBERS, "Add or replace a member")
        },
        Route {
            parameters: vec![in_node()],
            request: json_body(of::<ClusterRef>(), false),
            responses: vec![response(
                202,
                "The drain has started: replicas move to other members.",
                of::<MemberStatus>(),
            )],
            problems: problems(&[
                &[Code::NotHighest, Code::TooFewPeers, Code::DrainLimit],
                &MEMBER,
                &CHANGE,
                &BODY,
                &ROUTING,
            ]),
            ..admin_row(OperationId::DrainMember, Method::POST, paths::DRAIN, "Drain a member")
        },
        Route {
            parameters: vec![in_node()],
            request: json_body(of::<ClusterRef>(), false),
            responses: vec![response(
                200,
                "The member stays, and so do all members at lower vertices that were being drained.",
                of::<MemberStatus>(),
            )],
            problems: problems(&[&MEMBER, &CHANGE, &BODY, &ROUTING]),
            ..admin_row(OperationId::CancelDrain, Method::POST, paths::CANCEL_DRAIN, "Cancel a drain")
        },
        Route {
            parameters: vec![
                in_node(),
                Parameter {
                    required: true,
                    ..parameter(ParameterLocation::Query, "cluster_id", of::<UuidSchema>(), "Cluster ID.")
                },
            ],
            responses: vec![response(200, "The member has been removed permanently.", of::<Removed>())],
            problems: problems(&[
                &[Code::InvalidArgument, Code::NotDraining, Code::NotHighest, Code::NotEmpty],
                &MEMBER,
                &CHANGE,
                &ROUTING,
            ]),
            ..admin_row(OperationId::RemoveMember, Method::DELETE, paths::MEMBER, "Remove a drained member")
        },
    ]
}

fn cluster() -> Vec<Route> {
    let patch = || of::<PatchCluster>();
    vec![
        Route {
            request: Some(RequestContent {
                content: vec![(media::MERGE_PATCH, patch()), (media::JSON, patch())],
                optional: false,
            }),
            responses: vec![response(200, "Progress of replica moves after the change.", of::<Rebalance>())],
            problems: problems(&[&[Code::TooFewPeers], &CHANGE, &BODY, &ROUTING]),
            ..admin_row(
                OperationId::AlterCluster,
                Method::PATCH,
                paths::CLUSTER,
                "Change the replication factor, or pause replica moves",
            )
        },
        Route {
            request: json_body(of::<UnsafeRecover>(), false),
            responses: vec![response(200, "The data losses that the recovery caused.", of::<Recovered>())],
            problems: problems(&[
                &[
                    Code::LossNotAccepted,
                    Code::NotLost,
                    Code::StillAlive,
                    Code::UnknownNode,
                    Code::MetadataNotLost,
                    Code::SurvivorUnreachable,
                    Code::Stale,
                ],
                &CHANGE,
                &BODY,
                &ROUTING,
            ]),
            ..admin_row(
                OperationId::UnsafeRecover,
                Method::POST,
                paths::UNSAFE_RECOVER,
                "Recover slots or metadata after the permanent loss of a majority",
            )
        },
        Route {
            parameters: vec![in_topic()],
            request: json_body(of::<SetReadReplicas>(), false),
            responses: vec![response(200, "The new desired number of read replicas.", of::<ReadReplicas>())],
            problems: problems(&[&[Code::InvalidName, Code::UnknownTopic], &CHANGE, &BODY, &ROUTING]),
            ..admin_row(
                OperationId::SetReadReplicas,
                Method::PUT,
                paths::READ_REPLICAS,
                "Set the number of read replicas of a topic",
            )
        },
        Route {
            responses: vec![response(200, "Whether it is on, and its last moves.", of::<Balancing>())],
            problems: vec![Code::NotReady],
            ..admin_row(
                OperationId::DescribeBalancing,
                Method::GET,
                paths::BALANCING,
                "Describe balancing by load",
            )
        },
        Route {
            request: json_body(of::<SetBalancing>(), false),
            responses: vec![response(200, "The new state.", of::<Balancing>())],
            problems: problems(&[&CHANGE, &BODY, &ROUTING]),
            ..admin_row(
                OperationId::SetBalancing,
                Method::PUT,
                paths::BALANCING,
                "Turn balancing by load on or off",
            )
        },
    ]
}

fn scrubs() -> Vec<Route> {
    let responses = || vec![response(200, "Scrubs, repairs and lost messages.", of::<ScrubStatus>())];
    vec![
        Route {
            responses: responses(),
            problems: vec![Code::NotReady],
            ..admin_row(OperationId::DescribeScrub, Method::GET, paths::SCRUB, "Describe scrubs and repairs")
        },
        Route {
            request: json_body(of::<StartScrub>(), false),
            responses: responses(),
            problems: problems(&[&CHANGE, &BODY, &ROUTING]),
            ..admin_row(OperationId::StartScrub, Method::POST, paths::SCRUB, "Check all files now")
        },
        Route {
            parameters: vec![in_topic()],
            request: json_body(of::<SkipLost>(), false),
            responses: responses(),
            problems: problems(&[&[Code::InvalidName, Code::UnknownTopic], &CHANGE, &BODY, &ROUTING]),
            ..admin_row(
                OperationId::SkipLost,
                Method::POST,
                paths::SKIP_LOST,
                "Skip the lost messages of a partition",
            )
        },
    ]
}

fn archive() -> Vec<Route> {
    use OperationId as Op;
    let overview = || vec![response(200, "The archive.", of::<ArchiveOverview>())];
    let change = |operation, path, body: SchemaOf, summary| Route {
        request: json_body(body, false),
        responses: overview(),
        problems: problems(&[&CHANGE, &BODY, &ROUTING]),
        ..admin_row(operation, Method::POST, path, summary)
    };
    vec![
        Route {
            responses: overview(),
            problems: vec![Code::NotReady],
            ..admin_row(Op::InspectArchive, Method::GET, paths::ARCHIVE, "Describe the archive")
        },
        Route {
            method: Method::PUT,
            ..change(Op::EnableArchive, paths::ARCHIVE, of::<PutArchive>(), "Enable or change the archive")
        },
        Route {
            responses: vec![response(
                200,
                "The store is empty, and this peer can use it.",
                of::<PutArchive>(),
            )],
            ..change(
                Op::CheckArchive,
                paths::ARCHIVE_CHECK,
                of::<PutArchive>(),
                "Check a store before a bootstrap",
            )
        },
        change(
            Op::DisableArchive,
            paths::ARCHIVE_DISABLE,
            of::<ClusterRef>(),
            "Stop the archive, and keep its objects",
        ),
        Route {
            responses: vec![response(200, "The checkpoint to wait for.", of::<RequestedCheckpoint>())],
            ..change(
                Op::RequestCheckpoint,
                paths::ARCHIVE_CHECKPOINT,
                of::<ClusterRef>(),
                "Request a restore point",
            )
        },
        change(Op::ResumeArchive, paths::ARCHIVE_RESUME, of::<ClusterRef>(), "End the pauses of the archive"),
        Route {
            responses: vec![response(200, "The progress of this peer.", of::<RestoreReport>())],
            problems: problems(&[
                &[Code::WrongCluster, Code::AlreadyBootstrapped, Code::NotReady, Code::Timeout],
                &BODY,
            ]),
            ..change(Op::Restore, paths::RESTORE, of::<StartRestore>(), "Create a hypercube from an archive")
        },
    ]
}

fn access() -> Vec<Route> {
    let rules = |doc| response(200, doc, of::<AccessDetails>());
    let change = |further: &[Code]| problems(&[&[Code::DiskFull, Code::LimitReached], further, &ROUTING]);
    let in_token = || in_path("token", "Name of the token.");
    let acls = |operation, path, summary| Route {
        request: json_body(of::<AclList>(), false),
        responses: vec![response(200, "The users and their ACLs after the change.", of::<UserList>())],
        problems: change(&BODY),
        ..admin_row(operation, Method::POST, path, summary)
    };
    vec![
        Route {
            responses: vec![rules("The access rules that this peer applies.")],
            problems: vec![Code::NotReady],
            ..admin_row(OperationId::ListAccess, Method::GET, paths::ACCESS, "List the access rules")
        },
        Route {
            request: json_body(of::<PolicyDefinition>(), false),
            responses: vec![rules("The access rules after the change.")],
            problems: change(&BODY),
            ..admin_row(
                OperationId::SetAccessPolicy,
                Method::PUT,
                paths::ACCESS,
                "Replace the admitted namespaces, all grants and all quotas",
            )
        },
        Route {
            parameters: vec![in_token()],
            request: json_body(of::<TokenDefinition>(), false),
            responses: vec![rules("The access rules after the change.")],
            problems: change(&[&BODY[..], &[Code::InvalidName]].concat()),
            ..admin_row(OperationId::PutToken, Method::PUT, paths::TOKEN, "Create or replace a static token")
        },
        Route {
            parameters: vec![in_token()],
            responses: vec![rules("The access rules after the change.")],
            problems: change(&[Code::InvalidName]),
            ..admin_row(OperationId::RemoveToken, Method::DELETE, paths::TOKEN, "Revoke a static token")
        },
        Route {
            description: "Its secrets stay. Needs feature level 5.",
            parameters: vec![in_token()],
            request: json_body(of::<TokenPatch>(), false),
            responses: vec![rules("The access rules after the change.")],
            problems: change(&[&BODY[..], &[Code::InvalidName]].concat()),
            ..admin_row(
                OperationId::AlterToken,
                Method::PATCH,
                paths::TOKEN,
                "Change the rights of a static token",
            )
        },
        Route {
            description: "Needs feature level 5. On Kubernetes, use `spec.access.quotas` instead.",
            request: json_body(of::<QuotasPatch>(), false),
            responses: vec![rules("The access rules after the change.")],
            problems: change(&BODY),
            ..admin_row(OperationId::AlterQuotas, Method::PATCH, paths::QUOTAS, "Change quotas")
        },
        acls(OperationId::CreateAcls, paths::ACLS, "Add ACLs"),
        acls(OperationId::DeleteAcls, paths::DELETE_ACLS, "Remove ACLs"),
        Route {
            parameters: vec![in_token()],
            request: json_body(of::<RenewToken>(), false),
            responses: vec![rules(
                "The access rules after the change. Previous secrets work until they expire.",
            )],
            problems: change(&[&BODY[..], &[Code::InvalidName]].concat()),
            ..admin_row(OperationId::RenewToken, Method::POST, paths::RENEW_TOKEN, "Renew a static token")
        },
        Route {
            parameters: vec![in_token()],
            responses: vec![rules("The access rules after the change. Only the newest secret works.")],
            problems: change(&[Code::InvalidName]),
            ..admin_row(
                OperationId::RetireSecrets,
                Method::POST,
                paths::RETIRE_SECRETS,
                "Retire previous secrets",
            )
        },
        Route {
            responses: vec![response(200, "The users, with their ACLs.", of::<UserList>())],
            problems: vec![Code::NotReady],
            ..admin_row(OperationId::ListAccounts, Method::GET, paths::USERS, "List Kafka's users")
        },
        Route {
            request: json_body(of::<SetPassword>(), false),
            responses: vec![rules("The access rules after the change.")],
            problems: change(&BODY),
            ..admin_row(
                OperationId::SetPassword,
                Method::POST,
                paths::PASSWORD,
                "Create, change or delete a user",
            )
        },
        Route {
            request: json_body(of::<BlockTarget>(), false),
            responses: vec![rules(
                "The access rules after the change. The identity can no longer do anything.",
            )],
            problems: change(&BODY),
            ..admin_row(OperationId::Block, Method::POST, paths::BLOCK, "Block an identity")
        },
        Route {
            request: json_body(of::<BlockTarget>(), false),
            responses: vec![rules("The access rules after the change.")],
            problems: change(&BODY),
            ..admin_row(OperationId::Unblock, Method::POST, paths::UNBLOCK, "Remove the block of an identity")
        },
    ]
}
