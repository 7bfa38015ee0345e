//! Usage metrics for limits. They cover only limits with a single global amount: a limit by metadata key may have a
//! million keys, which is too many for one series each.

use std::io;

use crate::http::prometheus_text::MetricsText;
use crate::node::Node;
use crate::store::limit_capacity;

/// A limit's amount and current usage.
pub struct LimitUsage {
    name: String,
    units: [(&'static str, u64); 3],
}

/// Reads the usage of all limits without keys.
///
/// # Errors
/// If the state can't be read.
pub async fn collect(node: &Node) -> io::Result<Vec<LimitUsage>> {
    let limits = node.read_local(|view| {
        let limits = view.controls().limits().iter();
        let limits = limits.filter(|limit| limit.depth() == 0 && limit.kept.amount > 0);
        Ok(limits.cloned().collect::<Vec<_>>())
    });
    let now_ns = node.clock().now().steady_ns;
    let all = node.scan_each(limits.map_err(io::Error::other)?, |view, limit| {
        let kept = limit_capacity::load_key_state(view, &limit, "")?;
        let units = [
            ("amount", limit.kept.amount),
            ("reserved", limit_capacity::reserved(view, &limit, "")),
            ("spent", limit_capacity::spent(&limit, &kept, now_ns)),
        ];
        let name = limit.name.to_string();
        Ok(LimitUsage { name, units })
    });
    all.await.map_err(io::Error::other)
}

/// Writes the usage metrics of the limits.
pub fn write(text: &mut MetricsText, limits: &[LimitUsage]) {
    let units = limits.iter().flat_map(|limit| {
        let label = |condition| [("limit", &*limit.name), ("condition", condition)];
        limit
            .units
            .map(|(condition, units)| (label(condition), units))
    });
    text.gauges(
        "corndogs_limit_units",
        "Units of each limit without keys: the configured amount, the units reserved by tasks in flight, and the units spent and not yet released",
        units,
    );
}
