//! The operations of both ports.

/// Declares each operation together with its label.
macro_rules! operations {
    ($($(#[$doc:meta])* $name:ident = $label:literal,)*) => {
        /// Operation of an endpoint. The server has one handler for each.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[non_exhaustive]
        pub enum OperationId {
            $($(#[$doc])* $name,)*
        }

        impl OperationId {
            /// The value of the label `operation` in metrics.
            #[must_use]
            pub fn label(self) -> &'static str {
                match self {
                    $(Self::$name => $label,)*
                }
            }
        }
    };
}

operations! {
    /// `GET /v1/topics`
    ListTopics = "list-topics",
    /// `PUT /v1/topics/{topic}`
    CreateTopic = "create-topic",
    /// `GET /v1/topics/{topic}`
    DescribeTopic = "describe-topic",
    /// `PATCH /v1/topics/{topic}`
    AlterTopic = "alter-topic",
    /// `GET /v1/topics/{topic}/size`
    MeasureTopic = "measure-topic",
    /// `POST /v1/topics/{topic}/purge`
    PurgeTopic = "purge-topic",
    /// `DELETE /v1/topics/{topic}`
    DeleteTopic = "delete-topic",
    /// `POST /v1/topics/{topic}/messages`
    Publish = "publish",
    /// `GET /v1/publish`, see [`crate::stream`].
    PublishStream = "open-publish-stream",
    /// `GET /v1/topics/{topic}/messages`, or a subscription, depending on `Accept`.
    Pull = "pull",
    /// `POST /v1/publishers`
    RegisterPublisher = "register-publisher",
    /// `DELETE /v1/publishers/{publisher}`
    RemovePublisher = "remove-publisher",
    /// `GET /v1/topics/{topic}/groups`
    ListGroups = "list-groups",
    /// `PUT /v1/topics/{topic}/groups/{group}`
    PutGroup = "put-group",
    /// `GET /v1/topics/{topic}/groups/{group}`
    DescribeGroup = "describe-group",
    /// `DELETE /v1/topics/{topic}/groups/{group}`
    DeleteGroup = "delete-group",
    /// `POST /v1/topics/{topic}/groups/{group}/pull`
    PullGroup = "pull-group",
    /// `POST /v1/topics/{topic}/groups/{group}/acks`
    AcknowledgeGroup = "acknowledge",
    /// `GET /v1/topics/{topic}/groups/{group}/deliveries`
    ListDeliveries = "list-deliveries",
    /// `GET /v1/topics/{topic}/groups/{group}/dead`
    ListDead = "list-dead",
    /// `POST /v1/topics/{topic}/groups/{group}/dead/retry`
    RetryDead = "retry-dead",
    /// `POST /v1/topics/{topic}/groups/{group}/dead/discard`
    DiscardDead = "discard-dead",
    /// `POST /v1/topics/{topic}/groups/{group}/reset`
    ResetGroup = "reset-group",
    /// `GET /v1/kafka-groups`
    ListKafkaGroups = "list-kafka-groups",
    /// `GET /v1/topics/{topic}/kafka-groups/{group}`
    DescribeKafkaGroup = "describe-kafka-group",
    /// `POST /v1/topics/{topic}/kafka-groups/{group}/reset`
    ResetKafkaGroup = "reset-kafka-group",
    /// `DELETE /v1/topics/{topic}/kafka-groups/{group}`
    DeleteKafkaGroup = "delete-kafka-group",
    /// `GET /v1/kafka-commits`
    ListKafkaCommits = "list-kafka-commits",
    /// `POST /v1/topics/{topic}/kafka-commits`
    StoreKafkaCommits = "store-kafka-commits",
    /// `GET /v1/topics/{topic}/keys`
    ListKeys = "list-keys",
    /// `GET /v1/topics/{topic}/keys/{key}`
    GetKey = "get-key",
    /// `PUT /v1/topics/{topic}/keys/{key}`
    SetKey = "set-key",
    /// `DELETE /v1/topics/{topic}/keys/{key}`
    DeleteKey = "delete-key",
    /// `POST /v1/publish`
    PublishAtomically = "publish-atomic",
    /// `GET /v1/transactions`
    ListTransactions = "list-transactions",
    /// `POST /v1/transactions/abort`
    AbortTransaction = "abort-transaction",
    /// `POST /v1/cut`
    TakeCut = "take-cut",
    /// `GET /v1/cluster`
    DescribeCluster = "describe-cluster",
    /// `GET /v1/cluster/route/{topic}`
    FindRoute = "find-route",
    /// `GET /v1/cluster/disks`
    ListDisks = "list-disks",
    /// `GET /v1/cluster/health`
    AssessHealth = "assess-health",
    /// `GET /v1/cluster/load`
    MeasureLoad = "measure-load",
    /// `GET /v1/cluster/plan`
    PlanCluster = "plan-cluster",
    /// `GET /v1/access` on the client port
    CheckAccess = "check-access",
    /// `GET /v1/access/status`
    DescribeAccess = "describe-access",
    /// `GET /v1/access/users` on the client port
    ListUsers = "list-users",
    /// `POST /v1/oauth/token`
    ExchangeToken = "exchange-token",
    /// `GET /healthz`
    Health = "health",
    /// `GET /readyz`
    Ready = "ready",
    /// `GET /metrics`
    Metrics = "metrics",
    /// `GET /openapi.json`
    OpenApi = "open-api",
    /// `POST /v1/bootstrap`
    Bootstrap = "bootstrap",
    /// `GET /v1/identity`
    Identity = "identity",
    /// `POST /v1/join`
    Join = "join",
    /// `GET /v1/members`
    ListMembers = "list-members",
    /// `POST /v1/members`
    AddMember = "add-member",
    /// `POST /v1/members/{node_id}/drain`
    DrainMember = "drain-member",
    /// `POST /v1/members/{node_id}/cancel-drain`
    CancelDrain = "cancel-drain",
    /// `DELETE /v1/members/{node_id}`
    RemoveMember = "remove-member",
    /// `PATCH /v1/cluster`
    AlterCluster = "alter-cluster",
    /// `POST /v1/unsafe-recover`
    UnsafeRecover = "unsafe-recover",
    /// `PUT /v1/topics/{topic}/read-replicas`
    SetReadReplicas = "set-read-replicas",
    /// `GET /v1/balancing`
    DescribeBalancing = "describe-balancing",
    /// `PUT /v1/balancing`
    SetBalancing = "set-balancing",
    /// `GET /v1/access` on the administration port
    ListAccess = "list-access",
    /// `PUT /v1/access`
    SetAccessPolicy = "set-access-policy",
    /// `PUT /v1/access/tokens/{token}`
    PutToken = "put-token",
    /// `DELETE /v1/access/tokens/{token}`
    RemoveToken = "remove-token",
    /// `POST /v1/access/tokens/{token}/renew`
    RenewToken = "renew-token",
    /// `POST /v1/access/tokens/{token}/retire`
    RetireSecrets = "retire-secrets",
    /// `GET /v1/access/users` on the administration port
    ListAccounts = "list-accounts",
    /// `POST /v1/access/password`
    SetPassword = "set-password",
    /// `POST /v1/access/block`
    Block = "block",
    /// `POST /v1/access/unblock`
    Unblock = "unblock",
    /// `GET /v1/peer/connections`
    ListConnections = "list-connections",
    /// `GET /v1/peer/settings`
    DescribeSettings = "describe-settings",
    /// `GET /v1/scrub`
    DescribeScrub = "describe-scrub",
    /// `POST /v1/scrub`
    StartScrub = "start-scrub",
    /// `POST /v1/topics/{topic}/skip-lost`
    SkipLost = "skip-lost",
    /// `GET /v1/archive` on the client port
    DescribeArchive = "describe-archive",
    /// `GET /v1/archive` on the administration port
    InspectArchive = "inspect-archive",
    /// `PUT /v1/archive`
    EnableArchive = "enable-archive",
    /// `POST /v1/archive/check`
    CheckArchive = "check-archive",
    /// `POST /v1/archive/disable`
    DisableArchive = "disable-archive",
    /// `POST /v1/archive/checkpoint`
    RequestCheckpoint = "request-checkpoint",
    /// `POST /v1/archive/resume`
    ResumeArchive = "resume-archive",
    /// `POST /v1/restore`
    Restore = "restore",
    /// `PATCH /v1/topics/{topic}/groups/{group}`
    AlterGroup = "alter-group",
    /// `PATCH /v1/access/tokens/{token}`
    AlterToken = "alter-token",
    /// `PATCH /v1/access/quotas`
    AlterQuotas = "alter-quotas",
    /// `POST /v1/access/acls`
    CreateAcls = "create-acls",
    /// `POST /v1/access/acls/delete`
    DeleteAcls = "delete-acls",
}

impl OperationId {
    /// Whether clients need no token: probes, metrics and the OpenAPI document.
    #[must_use]
    pub fn is_public(self) -> bool {
        matches!(self, Self::Health | Self::Ready | Self::Metrics | Self::OpenApi)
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
