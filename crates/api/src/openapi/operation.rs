//! The operations of both ports.

/// Operation of an endpoint. The server has one handler for each.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum OperationId {
    /// `GET /v1/topics`
    ListTopics,
    /// `PUT /v1/topics/{topic}`
    CreateTopic,
    /// `GET /v1/topics/{topic}`
    DescribeTopic,
    /// `PATCH /v1/topics/{topic}`
    AlterTopic,
    /// `GET /v1/topics/{topic}/size`
    MeasureTopic,
    /// `POST /v1/topics/{topic}/purge`
    PurgeTopic,
    /// `DELETE /v1/topics/{topic}`
    DeleteTopic,
    /// `POST /v1/topics/{topic}/messages`
    Publish,
    /// `GET /v1/publish`, see [`crate::stream`].
    PublishStream,
    /// `GET /v1/topics/{topic}/messages`, or a subscription, depending on `Accept`.
    Pull,
    /// `POST /v1/publishers`
    RegisterPublisher,
    /// `DELETE /v1/publishers/{publisher}`
    RemovePublisher,
    /// `GET /v1/topics/{topic}/groups`
    ListGroups,
    /// `PUT /v1/topics/{topic}/groups/{group}`
    PutGroup,
    /// `GET /v1/topics/{topic}/groups/{group}`
    DescribeGroup,
    /// `DELETE /v1/topics/{topic}/groups/{group}`
    DeleteGroup,
    /// `POST /v1/topics/{topic}/groups/{group}/pull`
    PullGroup,
    /// `POST /v1/topics/{topic}/groups/{group}/acks`
    AcknowledgeGroup,
    /// `GET /v1/topics/{topic}/groups/{group}/deliveries`
    ListDeliveries,
    /// `GET /v1/topics/{topic}/groups/{group}/dead`
    ListDead,
    /// `POST /v1/topics/{topic}/groups/{group}/dead/retry`
    RetryDead,
    /// `POST /v1/topics/{topic}/groups/{group}/dead/discard`
    DiscardDead,
    /// `POST /v1/topics/{topic}/groups/{group}/reset`
    ResetGroup,
    /// `GET /v1/kafka-groups`
    ListKafkaGroups,
    /// `GET /v1/topics/{topic}/kafka-groups/{group}`
    DescribeKafkaGroup,
    /// `POST /v1/topics/{topic}/kafka-groups/{group}/reset`
    ResetKafkaGroup,
    /// `DELETE /v1/topics/{topic}/kafka-groups/{group}`
    DeleteKafkaGroup,
    /// `GET /v1/kafka-commits`
    ListKafkaCommits,
    /// `POST /v1/topics/{topic}/kafka-commits`
    StoreKafkaCommits,
    /// `GET /v1/topics/{topic}/keys`
    ListKeys,
    /// `GET /v1/topics/{topic}/keys/{key}`
    GetKey,
    /// `PUT /v1/topics/{topic}/keys/{key}`
    SetKey,
    /// `DELETE /v1/topics/{topic}/keys/{key}`
    DeleteKey,
    /// `POST /v1/publish`
    PublishAtomically,
    /// `GET /v1/transactions`
    ListTransactions,
    /// `POST /v1/transactions/abort`
    AbortTransaction,
    /// `POST /v1/cut`
    TakeCut,
    /// `GET /v1/cluster`
    DescribeCluster,
    /// `GET /v1/cluster/route/{topic}`
    FindRoute,
    /// `GET /v1/cluster/disks`
    ListDisks,
    /// `GET /v1/cluster/health`
    AssessHealth,
    /// `GET /v1/cluster/load`
    MeasureLoad,
    /// `GET /v1/cluster/plan`
    PlanCluster,
    /// `GET /v1/access` on the client port
    CheckAccess,
    /// `GET /v1/access/status`
    DescribeAccess,
    /// `GET /v1/access/users` on the client port
    ListUsers,
    /// `POST /v1/oauth/token`
    ExchangeToken,
    /// `GET /healthz`
    Health,
    /// `GET /readyz`
    Ready,
    /// `GET /metrics`
    Metrics,
    /// `GET /openapi.json`
    OpenApi,
    /// `POST /v1/bootstrap`
    Bootstrap,
    /// `GET /v1/identity`
    Identity,
    /// `POST /v1/join`
    Join,
    /// `GET /v1/members`
    ListMembers,
    /// `POST /v1/members`
    AddMember,
    /// `POST /v1/members/{node_id}/drain`
    DrainMember,
    /// `POST /v1/members/{node_id}/cancel-drain`
    CancelDrain,
    /// `DELETE /v1/members/{node_id}`
    RemoveMember,
    /// `PATCH /v1/cluster`
    AlterCluster,
    /// `POST /v1/unsafe-recover`
    UnsafeRecover,
    /// `PUT /v1/topics/{topic}/read-replicas`
    SetReadReplicas,

    /// `GET /v1/balancing`
    DescribeBalancing,
    /// `PUT /v1/balancing`
    SetBalancing,
    /// `GET /v1/access` on the administration port
    ListAccess,
    /// `PUT /v1/access`
    SetAccessPolicy,
    /// `PUT /v1/access/tokens/{token}`
    PutToken,
    /// `DELETE /v1/access/tokens/{token}`
    RemoveToken,
    /// `POST /v1/access/tokens/{token}/renew`
    RenewToken,
    /// `POST /v1/access/tokens/{token}/retire`
    RetireSecrets,
    /// `GET /v1/access/users` on the administration port
    ListAccounts,
    /// `POST /v1/access/password`
    SetPassword,
    /// `POST /v1/access/block`
    Block,
    /// `POST /v1/access/unblock`
    Unblock,
    /// `GET /v1/peer/connections`
    ListConnections,
    /// `GET /v1/peer/settings`
    DescribeSettings,
    /// `GET /v1/scrub`
    DescribeScrub,
    /// `POST /v1/scrub`
    StartScrub,
    /// `POST /v1/topics/{topic}/skip-lost`
    SkipLost,
    /// `GET /v1/archive` on the client port
    DescribeArchive,
    /// `GET /v1/archive` on the administration port
    InspectArchive,
    /// `PUT /v1/archive`
    EnableArchive,
    /// `POST /v1/archive/check`
    CheckArchive,
    /// `POST /v1/archive/disable`
    DisableArchive,
    /// `POST /v1/archive/checkpoint`
    RequestCheckpoint,
    /// `POST /v1/archive/resume`
    ResumeArchive,
    /// `POST /v1/restore`
    Restore,
    /// `PATCH /v1/topics/{topic}/groups/{group}`
    AlterGroup,
    /// `PATCH /v1/access/tokens/{token}`
    AlterToken,
    /// `PATCH /v1/access/quotas`
    AlterQuotas,
    /// `POST /v1/access/acls`
    CreateAcls,
    /// `POST /v1/access/acls/delete`
    DeleteAcls,
}

impl OperationId {
    /// Whether clients need no token: probes, metrics and the OpenAPI document.
    #[must_use]
    pub fn is_public(self) -> bool {
        matches!(self, Self::Health | Self::Ready | Self::Metrics | Self::OpenApi)
    }

    /// The value of the label `operation` in metrics.
    #[must_use]
    pub fn label(self) -> &'static str {
        match self {
            Self::ListTopics => "list-topics",
            Self::CreateTopic => "create-topic",
            Self::DescribeTopic => "describe-topic",
            Self::AlterTopic => "alter-topic",
            Self::MeasureTopic => "measure-topic",
            Self::PurgeTopic => "purge-topic",
            Self::DeleteTopic => "delete-topic",
            Self::Publish => "publish",
            Self::PublishStream => "open-publish-stream",
            Self::Pull => "pull",
            Self::RegisterPublisher => "register-publisher",
            Self::RemovePublisher => "remove-publisher",
            Self::ListGroups => "list-groups",
            Self::PutGroup => "put-group",
            Self::DescribeGroup => "describe-group",
            Self::DeleteGroup => "delete-group",
            Self::PullGroup => "pull-group",
            Self::AcknowledgeGroup => "acknowledge",
            Self::ListDeliveries => "list-deliveries",
            Self::ListDead => "list-dead",
            Self::RetryDead => "retry-dead",
            Self::DiscardDead => "discard-dead",
            Self::ResetGroup => "reset-group",
            Self::ListKafkaGroups => "list-kafka-groups",
            Self::DescribeKafkaGroup => "describe-kafka-group",
            Self::ResetKafkaGroup => "reset-kafka-group",
            Self::DeleteKafkaGroup => "delete-kafka-group",
            Self::PublishAtomically => "publish-atomic",
            Self::ListTransactions => "list-transactions",
            Self::AbortTransaction => "abort-transaction",
            Self::TakeCut => "take-cut",
            Self::ListKeys => "list-keys",
            Self::GetKey => "get-key",
            Self::SetKey => "set-key",
            Self::DeleteKey => "delete-key",
            Self::ListKafkaCommits => "list-kafka-commits",
            Self::StoreKafkaCommits => "store-kafka-commits",
            Self::DescribeCluster => "describe-cluster",
            Self::FindRoute => "find-route",
            Self::ListDisks => "list-disks",
            Self::AssessHealth => "assess-health",
            Self::PlanCluster => "plan-cluster",
            Self::ListConnections => "list-connections",
            Self::DescribeSettings => "describe-settings",
            Self::Health => "health",
            Self::Ready => "ready",
            Self::Metrics => "metrics",
            Self::OpenApi => "open-api",
            Self::Bootstrap => "bootstrap",
            Self::Identity => "identity",
            Self::Join => "join",
            Self::ListMembers => "list-members",
            Self::AddMember => "add-member",
            Self::DrainMember => "drain-member",
            Self::CancelDrain => "cancel-drain",
            Self::RemoveMember => "remove-member",
            Self::AlterCluster => "alter-cluster",
            Self::UnsafeRecover => "unsafe-recover",
            Self::DescribeScrub => "describe-scrub",
            Self::StartScrub => "start-scrub",
            Self::SkipLost => "skip-lost",
            Self::DescribeArchive => "describe-archive",
            Self::InspectArchive => "inspect-archive",
            Self::EnableArchive => "enable-archive",
            Self::CheckArchive => "check-archive",
            Self::DisableArchive => "disable-archive",
            Self::RequestCheckpoint => "request-checkpoint",
            Self::ResumeArchive => "resume-archive",
            Self::Restore => "restore",
            Self::SetReadReplicas => "set-read-replicas",
            Self::ExchangeToken => "exchange-token",
            Self::CheckAccess => "check-access",
            Self::ListAccess => "list-access",
            Self::SetAccessPolicy => "set-access-policy",
            Self::PutToken => "put-token",
            Self::RemoveToken => "remove-token",
            Self::DescribeAccess => "describe-access",
            Self::ListUsers => "list-users",
            Self::ListAccounts => "list-accounts",
            Self::RenewToken => "renew-token",
            Self::RetireSecrets => "retire-secrets",
            Self::SetPassword => "set-password",
            Self::Block => "block",
            Self::Unblock => "unblock",
            Self::MeasureLoad => "measure-load",
            Self::DescribeBalancing => "describe-balancing",
            Self::SetBalancing => "set-balancing",
            Self::AlterGroup => "alter-group",
            Self::AlterToken => "alter-token",
            Self::AlterQuotas => "alter-quotas",
            Self::CreateAcls => "create-acls",
            Self::DeleteAcls => "delete-acls",
        }
    }
}

macro_rules! closed_list {
    ($($name:ident)*) => {
        /// The operations of feature level 3. Programs may match all of them, so this list cannot grow. Use [`OperationId`].
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Operation {
            $(#[doc = concat!("[`OperationId::", stringify!($name), "`]")] $name,)*
        }

        impl From<Operation> for OperationId {
            fn from(operation: Operation) -> Self {
                match operation {
                    $(Operation::$name => Self::$name,)*
                }
            }
        }

        impl Operation {
            pub(super) const ALL: &[Self] = &[$(Self::$name,)*];
        }
    };
}

closed_list! {
    ListTopics CreateTopic DescribeTopic AlterTopic MeasureTopic PurgeTopic DeleteTopic Publish PublishStream
    Pull RegisterPublisher RemovePublisher ListGroups PutGroup DescribeGroup DeleteGroup PullGroup
    AcknowledgeGroup ListDeliveries ListDead RetryDead DiscardDead ResetGroup ListKafkaGroups
    DescribeKafkaGroup ResetKafkaGroup DeleteKafkaGroup ListKafkaCommits StoreKafkaCommits ListKeys GetKey
    DeleteKey PublishAtomically ListTransactions DescribeCluster FindRoute ListDisks MeasureLoad PlanCluster
    CheckAccess ExchangeToken Health Ready Metrics OpenApi Bootstrap Identity Join ListMembers AddMember
    DrainMember CancelDrain RemoveMember AlterCluster UnsafeRecover SetReadReplicas DescribeBalancing
    SetBalancing ListAccess SetAccessPolicy PutToken RemoveToken Block Unblock ListConnections
    DescribeSettings
}

impl Operation {
    /// See [`OperationId::is_public`].
    #[must_use]
    pub fn is_public(self) -> bool {
        OperationId::from(self).is_public()
    }
}
