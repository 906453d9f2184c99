//! The groups of one partition: loads them, collects their changes for the next append, and holds responses until it is committed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::mem::take;
use std::time::Duration;

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::record::Record;
use hcube_metadata::Meta;
use hcube_protocol::coordinator::{CoordinatorEpoch, CoordinatorOutput};
use hcube_protocol::request::StoredBatch;
use hcube_protocol::{Answer, Error};

use crate::entry::GroupEntry;
use crate::error::{CoordinatorWarning, GroupError};
use crate::group::{CoordinatedGroup, GroupContext, Headroom};
use crate::id::GroupId;
use crate::log::{GroupLog, LogFailure};
use crate::request::{GroupCall, GroupRequest, GroupResponse, GroupResult, WAIT, respond};

/// How long a request waits until the groups are loaded.
const LOAD_TIMEOUT: Duration = Duration::from_secs(3);
/// The pauses before groups are loaded again: after a failed request, and after an entry that cannot be read.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
const UNREADABLE_PAUSE: Duration = Duration::from_secs(10);
/// How often unused groups are looked for.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(3600);
/// Beyond this many bytes of changes that wait for an append, further ones are refused.
const QUEUED_BYTES_MAX: usize = 4 << 20;
/// IDs that were given to members which have not joined yet. Members join at once, so older ones are forgotten.
const RESERVED_IDS_MAX: usize = 4_096;

/// The time, the metadata and the outputs of a coordinator.
pub(crate) struct CoordinatorTurn<'t> {
    pub now: Duration,
    pub meta: &'t Meta,
    pub outputs: &'t mut Vec<CoordinatorOutput>,
    pub warnings: &'t mut Vec<CoordinatorWarning>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LoadState {
    Loading,
    Loaded,
    Failed { error: GroupError, until: Duration },
}

/// A request that waits for the groups or for a rebalance.
#[derive(Debug)]
struct WaitingCall {
    number: u64,
    call: GroupCall,
    until: Duration,
}

/// Changes, and the responses that wait until they are committed.
#[derive(Debug, Default)]
struct Changes {
    records: Vec<Record>,
    /// The groups whose members may have changed.
    groups: BTreeSet<GroupId>,
    responses: Vec<(u64, GroupResult)>,
    /// The memory that they may add.
    bytes: usize,
}

#[derive(Debug)]
pub(crate) struct PartitionGroups {
    log: GroupLog,
    state: LoadState,
    groups: BTreeMap<GroupId, CoordinatedGroup>,
    /// The groups with members.
    active: BTreeSet<GroupId>,
    /// The memory of the stored groups, by tenant and in all.
    tenants: BTreeMap<String, usize>,
    bytes: usize,
    waiting: BTreeMap<GroupId, Vec<WaitingCall>>,
    /// The groups whose waiting requests may have an outcome.
    woken: BTreeSet<GroupId>,
    queued: Changes,
    in_flight: Changes,
    /// Hashes of reserved IDs.
    reserved: VecDeque<u64>,
    next_expiry: Duration,
    /// The time for deletions by age, while unused groups have to be looked for.
    expiry_ms: Option<u64>,
}

impl PartitionGroups {
    pub fn new(log: GroupLog, now: Duration) -> Self {
        Self {
            log,
            state: LoadState::Loading,
            groups: BTreeMap::new(),
            active: BTreeSet::new(),
            tenants: BTreeMap::new(),
            bytes: 0,
            waiting: BTreeMap::new(),
            woken: BTreeSet::new(),
            queued: Changes::default(),
            in_flight: Changes::default(),
            reserved: VecDeque::new(),
            next_expiry: now + EXPIRY_INTERVAL,
            expiry_ms: None,
        }
    }

    /// The memory of a tenant's groups, or of all. Changes that are not committed count for all tenants.
    pub fn bytes(&self, tenant: Option<&str>) -> usize {
        let stored =
            tenant.map_or(self.bytes, |tenant| self.tenants.get(tenant).copied().unwrap_or_default());
        stored + self.queued.bytes + self.in_flight.bytes
    }

    /// The memory of what the response to a call may show.
    pub fn shown_bytes(&self, GroupCall { group: id, request, .. }: &GroupCall) -> usize {
        match request {
            GroupRequest::List { .. } => self.bytes(Some(id.tenant()).filter(|_| !id.scope.is_empty())),
            GroupRequest::Offsets(_)
            | GroupRequest::Describe
            | GroupRequest::Join { .. }
            | GroupRequest::Sync(_) => self.groups.get(id).map_or(0, |group| group.stored.bytes(id)),
            _ => 0,
        }
    }

    pub fn request(
        &mut self,
        turn: &mut CoordinatorTurn<'_>,
        number: u64,
        call: GroupCall,
        headroom: Headroom,
    ) {
        match self.state {
            LoadState::Failed { error, .. } => turn.outputs.push(respond(number, &Err(error))),
            LoadState::Loading => self.wait(WaitingCall { number, call, until: turn.now + LOAD_TIMEOUT }),
            LoadState::Loaded => {
                self.serve(turn, WaitingCall { number, call, until: turn.now + WAIT }, headroom)
            }
        }
    }

    fn wait(&mut self, waiting: WaitingCall) {
        self.waiting.entry(waiting.call.group.clone()).or_default().push(waiting);
    }

    /// Returns the requests that have waited for the groups, once these are read.
    pub fn finish_loading(&mut self, now: Duration, meta: &Meta) -> Vec<(u64, GroupCall)> {
        if self.state != LoadState::Loading || !self.log.is_loaded(meta.feature_level) {
            return Vec::new();
        }
        self.state = LoadState::Loaded;
        self.groups.retain(|_, group| group.exists());
        self.restore(now, meta, self.groups.keys().cloned().collect());
        take(&mut self.waiting)
            .into_values()
            .flatten()
            .map(|waiting| (waiting.number, waiting.call))
            .collect()
    }

    fn restore(&mut self, now: Duration, meta: &Meta, ids: BTreeSet<GroupId>) {
        for id in ids {
            self.groups.entry(id.clone()).or_default().restore(now, meta);
            self.update_index(&id);
        }
    }

    fn serve(&mut self, turn: &mut CoordinatorTurn<'_>, waiting: WaitingCall, headroom: Headroom) {
        let WaitingCall { number, call, until } = waiting;
        let may_wait = matches!(
            call.request,
            GroupRequest::Join { .. } | GroupRequest::AwaitJoin | GroupRequest::Sync(_)
        );
        let follow_up = (may_wait && turn.now < until).then(|| call.follow_up());
        let GroupCall { group: id, client, member, mut request } = call;
        let id_hash = || BuildHasherDefault::<DefaultHasher>::default().hash_one((&id, &member.id));
        let mut respond_now = |result| turn.outputs.push(respond(number, &result));
        match &mut request {
            GroupRequest::Describe | GroupRequest::List { .. } => {
                return respond_now(self.describe(turn.meta, &id, &request));
            }
            GroupRequest::ReserveId => {
                self.reserved.truncate(RESERVED_IDS_MAX);
                self.reserved.push_front(id_hash());
                return respond_now(Ok(GroupResponse::Done));
            }
            GroupRequest::Join { is_new, .. } => {
                let hash = id_hash();
                let position = self.reserved.iter().position(|reserved| *reserved == hash);
                *is_new |= position.and_then(|position| self.reserved.remove(position)).is_some();
            }
            GroupRequest::Commit(_) | GroupRequest::DeleteOffsets(_)
                if self.queued.bytes > QUEUED_BYTES_MAX =>
            {
                return respond_now(Err(GroupError::Unavailable));
            }
            _ => {}
        }
        let is_leave = matches!(request, GroupRequest::Leave(_));
        let shows_members = !matches!(
            request,
            GroupRequest::Commit(_) | GroupRequest::CheckCommit(_) | GroupRequest::Offsets(_)
        );
        let group = self.groups.entry(id.clone()).or_default();
        let member_bytes =
            |group: &CoordinatedGroup| if shows_members { group.member_bytes(&member.id) } else { 0 };
        let bytes = member_bytes(group);
        let context =
            GroupContext { now: turn.now, meta: turn.meta, client: &client, member: &member, headroom };
        let mut entry = GroupEntry::default();
        let result = group.serve(&context, request, &mut entry);
        let has_changed = is_leave || shows_members && !group.is_saved(&member.id);
        let has_entry = entry != GroupEntry::default();
        self.queued.bytes += member_bytes(group).saturating_sub(bytes);
        if has_entry {
            let records = entry
                .into_requested_records(&id, turn.meta.feature_level)
                .inspect(|record| self.queued.bytes += record.encoded_bytes());
            self.queued.records.extend(records);
        }
        if has_changed {
            self.changed(&id);
        }
        self.update_index(&id);
        if let Some(call) = follow_up.filter(|_| result == Ok(GroupResponse::Waiting)) {
            self.wait(WaitingCall { number, call, until });
        } else if has_changed || has_entry && !failpoints::is_enabled(Failpoint::OffsetAcknowledgedEarly) {
            self.queued.responses.push((number, result));
        } else {
            respond_now(result);
        }
    }

    fn describe(&self, meta: &Meta, id: &GroupId, request: &GroupRequest) -> GroupResult {
        let &GroupRequest::List { has_partitions } = request else {
            let found = self.groups.get(id).filter(|group| group.exists());
            return Ok(GroupResponse::Groups(found.iter().map(|group| group.view(meta, id, true)).collect()));
        };
        let groups =
            self.groups.range(id..).take_while(|(other, _)| id.scope.is_empty() || other.scope == id.scope);
        let groups = groups.filter(|(_, group)| group.exists());
        let mut views: Vec<_> = groups.map(|(id, group)| group.view(meta, id, has_partitions)).collect();
        views.iter_mut().flat_map(|view| &mut view.members).for_each(|member| member.classic = None);
        Ok(GroupResponse::Groups(views))
    }

    fn changed(&mut self, id: &GroupId) {
        self.queued.groups.insert(id.clone());
        self.woken.insert(id.clone());
    }

    /// Forgets a group that has nothing to keep, and lists one with members.
    fn update_index(&mut self, id: &GroupId) {
        // A request for an unknown group has not created it.
        let Some(group) = self.groups.get(id) else { return };
        if group.members_count() == 0 {
            self.active.remove(id);
        } else if !self.active.contains(id) {
            self.active.insert(id.clone());
        }
        if !group.exists() {
            self.groups.remove(id);
        }
    }

    pub fn tick(&mut self, turn: &mut CoordinatorTurn<'_>, retention_ms: Option<u64>) {
        match self.state {
            LoadState::Failed { until, .. } if turn.now >= until && !self.log.has_request() => {
                *self = Self::new(self.log.restarted(), turn.now);
            }
            LoadState::Failed { .. } => {}
            LoadState::Loading => {
                let calls = self
                    .waiting
                    .values_mut()
                    .flat_map(|calls| calls.extract_if(.., |call| turn.now >= call.until));
                turn.outputs.extend(calls.map(|call| respond(call.number, &Err(GroupError::Unavailable))));
                self.waiting.retain(|_, calls| !calls.is_empty());
            }
            LoadState::Loaded => {
                for id in self.active.clone() {
                    if self.groups.get_mut(&id).is_some_and(|group| group.tick(turn.now, turn.meta)) {
                        self.changed(&id);
                        self.update_index(&id);
                    }
                }
                self.woken.extend(self.waiting.keys().cloned());
                self.expiry_ms = retention_ms.filter(|_| turn.now >= self.next_expiry);
            }
        }
    }

    pub fn committed(&mut self, turn: &mut CoordinatorTurn<'_>, batch: &StoredBatch) {
        let entries = self.log.committed(batch);
        self.apply(turn, entries);
    }

    pub fn replied(
        &mut self,
        turn: &mut CoordinatorTurn<'_>,
        epoch: CoordinatorEpoch,
        result: Result<Answer, Error>,
    ) {
        if epoch == self.log.epoch {
            let entries = self.log.replied(result);
            self.apply(turn, entries);
        }
    }

    fn apply(
        &mut self,
        turn: &mut CoordinatorTurn<'_>,
        entries: Result<Vec<(GroupId, GroupEntry)>, LogFailure>,
    ) {
        let entries = match entries {
            _ if matches!(self.state, LoadState::Failed { .. }) => return,
            Ok(entries) => entries,
            Err(failure) => return self.fail(turn, failure),
        };
        for (id, entry) in entries {
            if self.state == LoadState::Loaded && (entry.deleted || entry.generation.is_some()) {
                // The members may have changed again.
                self.queued.groups.insert(id.clone());
            }
            let stored = &mut self.groups.entry(id.clone()).or_default().stored;
            let before = stored.bytes(&id);
            stored.apply(entry);
            let after = stored.bytes(&id);
            if after != before {
                self.bytes = self.bytes + after - before;
                let bytes = self.tenants.remove(id.tenant()).unwrap_or_default() + after - before;
                self.tenants.extend((bytes > 0).then(|| (id.tenant().to_owned(), bytes)));
            }
        }
    }

    /// Refuses all requests whose changes are not committed, and takes these changes back.
    fn fail(&mut self, turn: &mut CoordinatorTurn<'_>, failure: LogFailure) {
        let (error, pause) = match failure {
            LogFailure::Refused(Error::DiskFull) => (GroupError::DiskFull, None),
            LogFailure::Refused(_) => (GroupError::Unavailable, None),
            LogFailure::Interrupted => (GroupError::Unavailable, Some(RETRY_PAUSE)),
            LogFailure::Unreadable(warning) => {
                turn.warnings.push(warning);
                (GroupError::Unreadable, Some(UNREADABLE_PAUSE))
            }
        };
        let [in_flight, queued] = [take(&mut self.in_flight), take(&mut self.queued)];
        let waiting = take(&mut self.waiting).into_values().flatten().map(|waiting| waiting.number);
        let calls =
            in_flight.responses.iter().chain(&queued.responses).map(|(number, _)| *number).chain(waiting);
        turn.outputs.extend(calls.map(|number| respond(number, &Err(error))));
        if pause.is_none() && self.state == LoadState::Loaded {
            return self.restore(turn.now, turn.meta, &in_flight.groups | &queued.groups);
        }
        *self = Self::new(self.log.restarted(), turn.now);
        self.state = LoadState::Failed { error, until: turn.now + pause.unwrap_or(UNREADABLE_PAUSE) };
    }

    /// Continues waiting requests, sends the responses whose changes are committed, and begins the next append.
    pub fn flush(&mut self, turn: &mut CoordinatorTurn<'_>) {
        if self.state == LoadState::Loaded {
            for id in take(&mut self.woken) {
                for waiting in self.waiting.remove(&id).unwrap_or_default() {
                    self.serve(turn, waiting, Headroom::default());
                }
            }
            // Twice, because the queued changes may be in the log already.
            for _ in 0..2 {
                if self.log.is_idle() {
                    let responses = take(&mut self.in_flight).responses;
                    turn.outputs.extend(responses.iter().map(|(number, result)| respond(*number, result)));
                    self.begin_append(turn);
                }
            }
        }
        if !matches!(self.state, LoadState::Failed { .. }) {
            turn.outputs.extend(self.log.poll());
        }
    }

    /// The stored groups are current here, because all earlier appends are applied.
    fn begin_append(&mut self, turn: &mut CoordinatorTurn<'_>) {
        if self.log.needs_snapshot() {
            let groups = self.groups.iter().filter(|(_, group)| !group.stored.is_empty());
            self.log.append_snapshot(groups.flat_map(|(id, group)| group.stored.snapshot().into_records(id)));
        }
        if let Some(now_ms) = self.expiry_ms.take() {
            self.expire(turn, now_ms);
        }
        self.in_flight = take(&mut self.queued);
        self.log.append(take(&mut self.in_flight.records));
        for id in self.in_flight.groups.clone() {
            if let Some(group) = self.groups.get(&id) {
                self.log.append(group.unsaved().into_records(&id));
                self.update_index(&id);
            }
        }
    }

    /// Deletes the offsets of unused groups and of deleted topics.
    fn expire(&mut self, turn: &mut CoordinatorTurn<'_>, now_ms: u64) {
        self.next_expiry = turn.now + EXPIRY_INTERVAL;
        for (id, group) in &mut self.groups {
            let is_deleted = |topic, version| turn.meta.is_topic_deleted(topic, version);
            // The group has nothing to delete.
            let Some(mut entry) = group.stored.cleaning(group.members_count() > 0, now_ms, is_deleted) else {
                continue;
            };
            if entry.deleted {
                group.delete(&mut entry);
                turn.warnings.push(CoordinatorWarning::Expired(id.to_string()));
            }
            self.log.append(entry.into_records(id));
        }
    }
}
