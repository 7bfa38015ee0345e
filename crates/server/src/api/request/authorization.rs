//! Authorization: checks that a caller may make a request.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use tonic::{Code, Status};
use uuid::Uuid;

use super::audit::{AuditContext, AuditTrail};
use super::origin::CallOrigin;
use crate::access::caller_limits::{CallerResource, UsagePermit};
use crate::access::lockouts::{Lockouts, TaskCall};
use crate::access::{
    AccessDenied, AccessGuard, Caller, Fingerprint, KEYS_UNAVAILABLE, ResolvedCaller, Role,
    RoleScope,
};
use crate::api::wire::status::to_status;
use crate::node::Node;
use crate::proto::v1alpha1::{Act, BulkTarget};
use crate::queue::base::lookup;
use crate::queue::handlers::holds;
use crate::store::{StoreError, View};

/// Every role on a queue allows reading its counts and its settings. Never use it for the content of tasks.
pub const COUNT: &[Role] = &Role::ALL;
/// Required to read statistics, workers and incidents. Never use it for the content of tasks.
pub const MONITOR: &[Role] = &[Role::Read, Role::Monitor];
/// Required to read a task by its uuid, and records: every role except `monitor`.
pub const INSPECT: &[Role] = &[
    Role::Submit,
    Role::Work,
    Role::Read,
    Role::Operate,
    Role::Admin,
];
/// Required to list and search tasks, and to read their errors and logs.
pub const READ: &[Role] = &[Role::Read];
/// Required to submit tasks.
pub const SUBMIT: &[Role] = &[Role::Submit];
/// Required to claim and finish tasks.
pub const WORK: &[Role] = &[Role::Work];
/// Required to open a worker stream, to cancel tasks and to write records.
pub const CANCEL: &[Role] = &[Role::Submit, Role::Work];
/// Required for bulk operations, and to change queues and schedules.
pub const OPERATE: &[Role] = &[Role::Operate];
/// Required to change the cluster and to back it up.
pub const ADMIN: &[Role] = &[Role::Admin];

/// Authorizes requests against the current access rules.
pub struct Authorizer {
    /// The access rules.
    pub guard: AccessGuard,
    /// The node, used to look up the queue of a task.
    pub node: Node,
    /// The queue for submits and claims that specify none.
    pub default_queue: String,
    /// Whether the server is reachable from other machines and has no access file.
    pub is_unguarded: bool,
    /// Whether task operations ignore the queue specified in the request.
    pub as_original: bool,
    /// The audit trail.
    pub trail: AuditTrail,
    /// The callers that have submitted or claimed tasks, and their denials.
    pub lockouts: Arc<Mutex<Lockouts>>,
    /// The schedules already reported because their author has lost the submit role.
    pub orphaned: Mutex<BTreeSet<String>>,
}

/// The tasks that a request refers to, each with its queue at authorization time, or `None` if it did not exist. A task
/// created later with such a uuid could be in any queue, so commands carry this information and affect no other task.
pub type CheckedTasks = BTreeMap<Uuid, Option<String>>;

/// The caller of a long poll, whose permissions may change during the wait.
pub struct WaitingCaller {
    /// The authorizer, which has the current rules.
    pub permits: Arc<Authorizer>,
    /// The caller's credentials and connection.
    pub origin: CallOrigin,
}

impl WaitingCaller {
    /// Authenticates the caller again, against the current rules.
    ///
    /// # Errors
    /// If the caller's credentials are no longer valid.
    pub fn caller(&self) -> Result<Arc<Caller>, AccessDenied> {
        Ok(self.permits.authenticate(&self.origin)?.caller)
    }

    /// Whether the caller may read a queue's tasks by uuid.
    pub fn can_see(&self, queue: &str) -> bool {
        let caller = self.caller();
        caller.is_ok_and(|caller| caller.has_role(INSPECT, RoleScope::Queue(queue)))
    }

    /// Whether a unique key, which can be guessed, may lead the caller to the uuids of a queue's finished tasks.
    pub fn can_find_finished(&self, queue: &str) -> bool {
        let caller = self.caller();
        caller.is_ok_and(|caller| caller.has_role(READ, RoleScope::Queue(queue)))
    }
}

/// An authorized call. It counts against the caller's limit on concurrent calls until it is dropped.
pub struct AuthorizedCall {
    known: ResolvedCaller,
    /// The tasks that the request refers to.
    pub seen: CheckedTasks,
    _turn: UsagePermit,
}

impl AuthorizedCall {
    /// The authenticated caller.
    pub fn caller(&self) -> &Arc<Caller> {
        &self.known.caller
    }

    /// Counts a claim against the caller's limits, and also its wait if `wait_ms` is positive.
    ///
    /// # Errors
    /// If the caller exceeds its limit on claims or waiting calls.
    pub fn begin_claim(&self, wait_ms: i64) -> Result<Option<UsagePermit>, AccessDenied> {
        let ResolvedCaller {
            caller, account, ..
        } = &self.known;
        account.count_claim(&caller.limits)?;
        self.begin_wait(wait_ms)
    }

    /// Counts an optional claim, unless that could cause the rejection of the caller's other claims.
    pub fn try_spare_claim(&self) -> bool {
        let (account, limits) = (&self.known.account, &self.known.caller.limits);
        account.has_spare_claims(limits) && account.count_claim(limits).is_ok()
    }

    /// Counts a wait against the caller's limits if `wait_ms` is positive.
    ///
    /// # Errors
    /// If the caller has too many waiting calls.
    pub fn begin_wait(&self, wait_ms: i64) -> Result<Option<UsagePermit>, AccessDenied> {
        let ResolvedCaller {
            caller, account, ..
        } = &self.known;
        let waits = (wait_ms > 0)
            .then(|| account.try_acquire(CallerResource::WaitingClaim, &caller.limits));
        waits.transpose()
    }
}

/// A request that specifies the roles its caller needs.
pub trait AccessControlled: Send + Sync {
    /// Passes each required role and its scope to `needs`.
    ///
    /// # Errors
    /// If the caller lacks a role; the first missing role is reported.
    fn check(&self, needs: &mut RoleCheck) -> Result<(), AccessDenied>;

    /// The audit subject of an operator's request, without payloads; `None` for calls that are not audited.
    fn audit_subject(&self, _: &AuditContext) -> Option<String> {
        None
    }

    /// The bulk operation that the request belongs to.
    fn bulk_operation(&self) -> Option<&Act> {
        None
    }
}

/// Checks the roles that a request requires against those of its caller.
pub struct RoleCheck<'a> {
    permits: &'a Authorizer,
    caller: &'a Caller,
    /// Tasks whose queue must be looked up, each with the roles required on that queue.
    tasks: Vec<TaskCheck>,
    /// Tasks that were authorized by the queue in the request. In any other queue, they count as nonexistent.
    named: CheckedTasks,
}

impl RoleCheck<'_> {
    /// When the call is made.
    pub fn now_ns(&self) -> i64 {
        self.permits.node.clock().now().wall_ns
    }

    /// Requires one of these roles.
    ///
    /// # Errors
    /// If the caller has none of them in that scope.
    pub fn require(&self, any_of: &'static [Role], on: RoleScope) -> Result<(), AccessDenied> {
        self.caller.require_role(any_of, on)
    }

    /// Requires a role on a queue. An empty name means the default queue.
    pub fn require_on_queue(
        &self,
        any_of: &'static [Role],
        queue: &str,
    ) -> Result<(), AccessDenied> {
        let queue = match queue {
            "" => &self.permits.default_queue,
            queue => queue,
        };
        self.require(any_of, RoleScope::Queue(queue))
    }

    /// Requires a role on a filter's queue, or in the scope `otherwise` if the filter has no queue.
    pub fn require_on_filter(
        &self,
        any_of: &'static [Role],
        queue: &str,
        otherwise: RoleScope,
    ) -> Result<(), AccessDenied> {
        match queue {
            "" => self.require(any_of, otherwise),
            queue => self.require(any_of, RoleScope::Queue(queue)),
        }
    }

    /// Requires a role on a task's queue. Checking the queue in the request is sufficient, because a change has no
    /// effect if the task is in another queue. However, a retry that specifies its attempt gets a response regardless
    /// of the queue in the request, so in that case the task's actual queue is looked up.
    pub fn require_on_task(
        &mut self,
        any_of: &'static [Role],
        uuid: &str,
        queue: &str,
        attempt: i64,
    ) -> Result<(), AccessDenied> {
        self.require(any_of, RoleScope::AnyQueue)?;
        if self.caller.has_role(any_of, RoleScope::AllQueues) {
            return Ok(());
        }
        // Validation rejects malformed uuids later.
        let uuid = Uuid::parse_str(uuid).ok();
        if !queue.is_empty() && attempt == 0 && !self.permits.as_original {
            self.named
                .extend(uuid.map(|uuid| (uuid, Some(queue.to_owned()))));
            return self.require(any_of, RoleScope::Queue(queue));
        }
        self.tasks.extend(uuid.map(|uuid| (uuid, attempt, any_of)));
        Ok(())
    }

    /// Requires the `operate` role on every queue that a bulk operation can change.
    pub fn require_for_bulk(&self, target: Option<&BulkTarget>) -> Result<(), AccessDenied> {
        let filter = target.and_then(|target| target.filter.as_ref());
        let queue = filter.map_or("", |filter| &filter.queue);
        self.require_on_filter(OPERATE, queue, RoleScope::AllQueues)
    }
}

impl Authorizer {
    /// Identifies the caller.
    ///
    /// # Errors
    /// If the caller's credentials are missing or invalid.
    pub fn authenticate(&self, origin: &CallOrigin) -> Result<ResolvedCaller, AccessDenied> {
        let visitor = origin.visitor.as_ref().ok_or(AccessDenied::NoToken)?;
        self.guard.authenticate(visitor, origin.authorization())
    }

    async fn authenticate_new_call(
        &self,
        origin: &CallOrigin,
    ) -> Result<ResolvedCaller, AccessDenied> {
        let visitor = origin.visitor.as_ref().ok_or(AccessDenied::NoToken)?;
        self.guard
            .authenticate_new_call(visitor, origin.authorization())
            .await
    }

    /// Authenticates and authorizes a call. Denied requests are recorded in the audit trail.
    ///
    /// # Errors
    /// If the call is not authorized, or the node cannot read its state.
    pub async fn authorize(
        &self,
        method: &'static str,
        origin: &CallOrigin,
        request: &dyn AccessControlled,
    ) -> Result<AuthorizedCall, Status> {
        let checked = async {
            let known = self.authenticate_new_call(origin).await?;
            let turn = known
                .account
                .try_acquire(CallerResource::Call, &known.caller.limits)?;
            let seen = self.authorize_caller(&known.caller, request).await?;
            self.record_acceptance(method, origin, &known);
            Ok(AuthorizedCall {
                known,
                seen,
                _turn: turn,
            })
        };
        let checked: Result<AuthorizedCall, Status> = checked.await;
        checked.inspect_err(|status| self.record_rejection(method, origin, status))
    }

    /// Authorizes a long-lived stream if the caller has one of the roles on any queue. The returned permit must be held
    /// while the stream is open.
    ///
    /// # Errors
    /// If the caller is not authorized, or has too many open streams.
    pub async fn authorize_stream(
        &self,
        method: &'static str,
        origin: &CallOrigin,
        any_of: Option<&'static [Role]>,
    ) -> Result<UsagePermit, Status> {
        let known = self.authenticate_new_call(origin).await;
        let permitted = || {
            let ResolvedCaller {
                caller, account, ..
            } = known?;
            if let Some(any_of) = any_of {
                caller.require_role(any_of, RoleScope::AnyQueue)?;
            }
            account.try_acquire(CallerResource::Stream, &caller.limits)
        };
        let turn = permitted().map_err(Status::from);
        turn.inspect_err(|why| self.record_rejection(method, origin, why))
    }

    /// Only submits and claims show that a caller is an application, and not a person or an open dashboard.
    fn task_call(
        &self,
        method: &str,
        origin: &CallOrigin,
        credential: Option<Fingerprint>,
    ) -> Option<TaskCall> {
        let is_submit = match method {
            "SubmitTask" | "SubmitTasks" | "SubmitEach" => true,
            "GetNextTask" | "GetNextTasks" | "Work" => false,
            _ => return None,
        };
        Some(TaskCall {
            credential: credential?,
            from: origin.address(),
            is_submit,
            at_ns: self.node.clock().now().steady_ns,
        })
    }

    /// Notes that an application is authorized, so that its lockout can be recognized.
    pub fn record_acceptance(&self, method: &str, origin: &CallOrigin, known: &ResolvedCaller) {
        if let Some(name) = known.caller.name()
            && let Some(call) = self.task_call(method, origin, known.fingerprint)
        {
            self.lockouts.lock().accept(name, call);
        }
    }

    /// Records an error in the audit trail if it is an authentication or authorization failure.
    pub fn record_rejection(&self, method: &'static str, origin: &CallOrigin, status: &Status) {
        let is_denial = [Code::Unauthenticated, Code::PermissionDenied].contains(&status.code());
        if is_denial || status.message() == KEYS_UNAVAILABLE {
            let caller = self.authenticate(origin).ok().map(|known| known.caller);
            let name = caller.as_deref().and_then(Caller::name);
            let visitor = origin.visitor.as_ref();
            let credential = visitor.and_then(|it| it.fingerprint(origin.authorization()));
            let call = self.task_call(method, origin, credential);
            let locked_out = call.and_then(|call| self.lockouts.lock().deny(name, call));
            let caller = caller.and_then(|it| it.full_name());
            self.trail
                .record_rejection(caller, locked_out, origin.address(), method, status);
        }
    }

    /// Whether a schedule's author may still submit to its queue.
    pub fn may_tick(&self, author: &str, queue: &str) -> bool {
        author.is_empty() || self.guard.may_submit(author, queue)
    }

    /// As [`Self::may_tick`], for a tick. A denial is recorded only once.
    pub fn authorize_schedule(&self, schedule: &str, author: &str, queue: &str) -> bool {
        let is_allowed = self.may_tick(author, queue);
        let mut orphaned = self.orphaned.lock();
        if is_allowed {
            orphaned.remove(schedule);
        } else if orphaned.insert(schedule.to_owned()) {
            let why = format!(
                "schedule {schedule:?} is not submitting tasks: its author no longer has permission to submit to the queue {queue:?}"
            );
            let status = Status::permission_denied(why);
            self.trail.record_rejection(
                Some(author.to_owned()),
                None,
                None,
                "RunSchedule",
                &status,
            );
        }
        is_allowed
    }

    /// Checks that the call arrived on a listener that accepts cluster administration.
    ///
    /// # Errors
    /// If it arrived on another listener.
    pub fn require_admin_listener(
        &self,
        method: &'static str,
        origin: &CallOrigin,
    ) -> Result<(), Status> {
        let visitor = origin.visitor.as_ref();
        if visitor.is_some_and(|visitor| visitor.door.has_controls) {
            return Ok(());
        }
        let status = Status::from(AccessDenied::OtherDoor);
        self.record_rejection(method, origin, &status);
        Err(status)
    }

    /// Authorizes a request of an authenticated caller, such as an operation on a worker stream. Returns the tasks that
    /// the request refers to, unless the caller is authorized for all queues.
    ///
    /// # Errors
    /// If the request is not authorized, or the node cannot read its state.
    pub async fn authorize_caller(
        &self,
        caller: &Caller,
        request: &dyn AccessControlled,
    ) -> Result<CheckedTasks, Status> {
        if caller.is_unrestricted() {
            return Ok(CheckedTasks::new());
        }
        let mut needs = RoleCheck {
            permits: self,
            caller,
            tasks: Vec::new(),
            named: CheckedTasks::new(),
        };
        request.check(&mut needs)?;
        let (tasks, mut seen) = (needs.tasks, needs.named);
        if !tasks.is_empty() {
            seen.extend(Box::pin(self.check_tasks(caller, tasks)).await?);
        }
        Ok(seen)
    }

    /// Looks up the queues of tasks and checks the caller's roles on them. A lagging node may have missed a submit
    /// or a move, so it catches up first, unless the queue cannot have changed.
    async fn check_tasks(
        &self,
        caller: &Caller,
        tasks: Vec<TaskCheck>,
    ) -> Result<CheckedTasks, Status> {
        let mut seen = CheckedTasks::new();
        let mut has_caught_up = false;
        for tasks in tasks.chunks(TASKS_PER_READ) {
            let look = |view: &dyn View| -> Result<Vec<(Option<String>, bool)>, StoreError> {
                let find = |&(uuid, attempt, _): &TaskCheck| queue_of(view, uuid, attempt);
                tasks.iter().map(find).collect()
            };
            let mut found = self.node.read_local(look).map_err(to_status)?;
            if !has_caught_up && found.iter().any(|(_, is_fixed)| !is_fixed) {
                found = self.node.read(look).await.map_err(to_status)?;
                has_caught_up = true;
            }
            for (&(uuid, _, any_of), (queue, _)) in tasks.iter().zip(found) {
                if let Some(queue) = &queue {
                    caller.require_role(any_of, RoleScope::Queue(queue))?;
                }
                seen.insert(uuid, queue);
            }
        }
        Ok(seen)
    }
}

/// How many tasks of a batch are looked up with one acquisition of the state's lock.
const TASKS_PER_READ: usize = 32;

/// A task, the attempt that the request names or 0, and the roles that the caller needs one of.
type TaskCheck = (Uuid, i64, &'static [Role]);

/// A task's queue, and whether it is fixed: no task is moved during an attempt, or once it has finished.
fn queue_of(
    view: &dyn View,
    uuid: Uuid,
    attempt: i64,
) -> Result<(Option<String>, bool), StoreError> {
    let task = lookup::find_by_uuid(view, uuid)?;
    let is_fixed = task
        .as_ref()
        .is_some_and(|task| task.is_archived() || (task.is_in_flight() && task.attempt >= attempt));
    let queue = task.map(|task| task.queue.to_string());
    Ok((queue.or_else(|| holds::queue_of(view, uuid)), is_fixed))
}
