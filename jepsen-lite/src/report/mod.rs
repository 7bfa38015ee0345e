//! The report of a run: machine-readable `report.json` and human-readable `report.html`.

use std::fs;
use std::io;
use std::path::Path;

mod coverage;
mod history_diagram;
mod html;
mod summary;
mod svg;
mod time_series;
mod timeline_chart;
mod worker_paths;

pub use summary::{CallCounts, Report};
pub use time_series::SecondStats;
pub use worker_paths::WorkerPaths;

impl Report {
    /// Writes both files.
    ///
    /// # Errors
    /// If they can't be written.
    pub fn write(&self, out: &Path) -> io::Result<()> {
        fs::write(out.join("report.json"), serde_json::to_vec_pretty(self)?)?;
        fs::write(out.join("report.html"), html::render_page(self))
    }
}
