//! Shows the progress of long passes over the database, in the log and as a metric.
use std::collections::BTreeMap;
use std::time::Duration;

use quorate_backend::Backend;
use quorate_core::CurrentStores;
use quorate_metrics::TextEncoder;

/// Logs the long passes once per period.
pub(crate) async fn watch(live: CurrentStores, period: Duration) {
    loop {
        tokio::time::sleep(period).await;
        let backend = live.backend();
        backend.passes().tick();
        for pass in backend.passes().long() {
            tracing::info!(
                pass = pass.name,
                percent = pass.percent,
                "a long pass over the database is in progress"
            );
        }
    }
}

pub(crate) fn render_metrics(backend: &Backend, text: &mut TextEncoder) {
    // Of several passes of one kind, the oldest is shown.
    let newest_first = backend.passes().long().into_iter().rev();
    let percents = BTreeMap::from_iter(newest_first.map(|pass| (pass.name, pass.percent)));
    text.own_metric("quorate_pass_progress_percent");
    for (name, percent) in percents {
        text.labelled_sample(&[name], percent);
    }
}
