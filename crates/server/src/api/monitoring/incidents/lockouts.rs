//! Incidents for applications that are locked out. All nodes mark their denials in the audit trail.

use std::collections::BTreeMap;

use crate::api::request::audit::locked_out_caller;
use crate::diagnostics::incident_log::{Entry, MINUTE_NS};
use crate::proto::v1alpha1::Incident;
use crate::queue::admin::audit::denials_since;
use crate::store::{StoreError, View};

/// A container that exits when it is denied may restart only every five minutes.
const QUIET_NS: i64 = 6 * MINUTE_NS;

/// Denials from before this node's start cause no message, because they may come from a restored backup.
pub fn incidents(view: &dyn View, started_ns: i64, now_ns: i64) -> Result<Vec<Entry>, StoreError> {
    let mut callers = BTreeMap::new();
    for (at_ns, denial) in denials_since(view, now_ns - QUIET_NS)? {
        if let Some(caller) = locked_out_caller(&denial) {
            let (call, cause) = (&denial.call, &denial.message);
            let incident = Entry::from(Incident {
                kind: "denied".to_owned(),
                text: format!("the {call} calls of {caller} are being rejected: {cause}"),
                subject: caller.to_owned(),
                ..Incident::default()
            });
            let latest = incident.serious_if(at_ns > started_ns);
            callers.entry(caller.to_owned()).or_insert(latest).since = at_ns - MINUTE_NS;
        }
    }
    Ok(callers.into_values().collect())
}
