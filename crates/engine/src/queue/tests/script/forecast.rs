//! Compares the forecast of an entry with the claims that succeed after it.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use super::{Result, Script};
use crate::proto::durable::{Claim, command::Kind};
use crate::queue::Outcome;
use crate::queue::tests::two_stores::apply_one;
use crate::read::forecast::Forecast;

/// The queues that the script uses.
const QUEUES: [&str; 3] = ["default", "other", "children"];

impl Script {
    /// Applies the open entry, and then claims every claimable task. `awaited` lists states of the default queue.
    pub(super) fn check_forecast(&mut self, awaited: &str) -> Result<String> {
        let commands = self.open.take().ok_or("no open entry")?;
        let states = Vec::from_iter(awaited.split_whitespace().map(str::to_owned));
        let awaited = [("default".into(), states)].into();
        let mut forecast = Forecast::new(&self.store, self.now, &awaited);
        for kind in commands.iter().filter_map(|command| command.kind.as_ref()) {
            forecast.add(kind)?;
        }
        let predicted = forecast.lanes;
        self.apply(commands)?;

        let mut lanes = BTreeSet::from(QUEUES.map(|queue| (queue.into(), "submitted".into())));
        lanes.extend(predicted.keys().cloned());
        let mut output = String::new();
        for lane in lanes {
            let (queue, state) = &lane;
            let expected = predicted.get(&lane).copied().unwrap_or(0);
            let claimed = self.claim_all(queue, state);
            if expected + claimed > 0 {
                writeln!(
                    output,
                    "{queue}/{state}: {expected} predicted, {claimed} claimed"
                )?;
            }
        }
        if output.is_empty() {
            output.push_str("nothing");
        }
        Ok(output)
    }

    fn claim_all(&mut self, queue: &str, state: &str) -> u64 {
        let claim = Kind::Claim(Claim {
            queue: queue.into(),
            current_state: state.into(),
            ..Claim::default()
        });
        let mut claimed = 0;
        while let Some(Outcome::Task(Some(_))) =
            apply_one(&mut self.store, self.now, Some(claim.clone()))
        {
            claimed += 1;
        }
        claimed
    }
}
