//! What the user of the command can do about each problem.

use hcube_api::Code;

/// Returns the next step after a problem, usually a command.
pub fn next_step(code: Code) -> &'static str {
    match code {
        Code::UnknownTopic => {
            "list all topics with `hcube topic list`, or create one with `hcube topic create`"
        }
        Code::UnknownPartition => "list the partitions with `hcube topic describe TOPIC`",
        Code::TopicExists => {
            "compare with `hcube topic describe TOPIC`; change its settings with `hcube topic alter TOPIC`"
        }
        Code::InvalidName => "use another name, such as shop.orders",
        Code::InvalidArgument => "see the options of the command with --help",
        Code::InvalidJson | Code::InvalidBatch => "correct the input and repeat the command",
        Code::InvalidCursor => "start with --from earliest, or with a time",
        Code::MessageTooLarge => "split the message, or store the data elsewhere and publish its address",
        Code::BatchTooLarge => "publish fewer messages in each request",
        Code::OffsetOutOfRange => {
            "for the stored offsets, see `hcube topic describe TOPIC`; --from earliest starts with the first one"
        }
        Code::NotFound | Code::MethodNotAllowed | Code::UnsupportedMediaType | Code::NotAcceptable => {
            "check that --endpoint is a peer, and compare the versions of the command and of the peers with `hcube doctor`"
        }
        Code::TooManyRequests | Code::Overloaded => {
            "retry after a moment; if it lasts, run `hcube doctor`, or send fewer requests at a time"
        }
        Code::DiskFull => {
            "free space on the disks of the peers, or delete old messages with `hcube topic alter TOPIC --retention-age`"
        }
        Code::LimitReached => {
            "delete what is not used any more: see `hcube topic list` and `hcube group list`; idle transactional IDs expire by themselves"
        }
        Code::SequenceGap | Code::UnknownProducer => {
            "publish with a new registration: `hcube publisher register`"
        }
        Code::Fenced => {
            "stop the other publisher of this name, or use another name: only the latest one can publish"
        }
        Code::TooManyProducers => "retry after a moment, and use one publisher for many messages",
        Code::UnknownGroup => {
            "list all groups with `hcube group list`, or create one with `hcube group create`"
        }
        Code::GroupExists => {
            "see its settings with `hcube group show TOPIC GROUP`; `hcube group alter` changes all but the order"
        }
        Code::GroupFull => "retry or discard dead messages with `hcube group retry` or `hcube group discard`",
        Code::NoLeader | Code::NotReady => "find the peers that are down with `hcube doctor`",
        Code::PublishUnknown => {
            "check with `hcube pull TOPIC` whether the messages are stored before you publish them again"
        }
        Code::Timeout => "check whether the change was made before you repeat it, and run `hcube doctor`",
        Code::Unauthorized => {
            "use --token-file (HCUBE_TOKEN_FILE) with a valid token; commands that change the hypercube need its \
             administration token"
        }
        Code::Forbidden => {
            "check rights with `hcube auth can-i`; administrators list all rules with `hcube auth rules`"
        }
        Code::TlsRequired => {
            "use an endpoint with https://, and --ca-file (HCUBE_CA_FILE) with the ca.crt of the hypercube"
        }
        Code::WrongCluster => {
            "check --endpoint and --admin; `hcube cluster status` shows the ID of a hypercube"
        }
        Code::AlreadyBootstrapped => "use empty data directories to create another hypercube",
        Code::VertexTaken | Code::NotNext | Code::NotReplaced | Code::UnknownNode | Code::NotLost => {
            "compare with `hcube cluster members`"
        }
        Code::NotEmpty => {
            "see what is left with `hcube cluster members`, or for a group with `hcube group show TOPIC GROUP`"
        }
        Code::TooManyPeers => "use larger machines instead of more peers",
        Code::IncarnationUsed | Code::NodeRetired => "start the peer with an empty data directory",
        Code::StillAlive => {
            "stop the peer if its disk is lost; otherwise drain it with `hcube cluster drain`"
        }
        Code::NotHighest => "drain the peer with the highest label first, with `hcube cluster drain`",
        Code::TooFewPeers => {
            "add peers, or lower the number of replicas with `hcube cluster set --replication`"
        }
        Code::DrainLimit | Code::DrainInProgress => {
            "wait until the drained peer is removed, or cancel its drain with `hcube cluster cancel`"
        }
        Code::NotDraining => "drain the peer first, with `hcube cluster drain`",
        Code::LossNotAccepted => "to confirm the loss, add --accept-data-loss",
        Code::MajorityLost => "read `hcube cluster unsafe-recover --help`",
        Code::MetadataNotLost => {
            "start the other peers, and wait for a leader: `hcube cluster status --watch`"
        }
        Code::SurvivorUnreachable => "start this peer, or add it to --lost if its disk is gone",
        Code::Stale => "repeat the command",
        Code::UnknownHost => "use the address that `hcube cluster status` shows for the peer",
        Code::CrossOrigin => "add the origin of the web page to HCUBE_ALLOWED_ORIGINS of the peers",
        Code::ReplicaNotHere => "list the replicas with `hcube replica list TOPIC`",
        Code::Damaged => "find and repair all damage with `hcube cluster scrub`",
        Code::Internal => "see the log of the peer, with `hcube local logs` or `kubectl logs`",
        Code::Unrecognized => {
            "check --endpoint; if it belongs to a hypercube, install a newer version of the command"
        }
    }
}
