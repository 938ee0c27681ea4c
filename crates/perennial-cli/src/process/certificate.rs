//! What a process says of the end of its certificate before others refuse it.

use std::time::Duration;

use perennial_base::exposition::{Exposition, Kind, Labels};
use perennial_base::unix_ms;
use perennial_rpc::transport;
use perennial_types::MetricValue;
use tracing::warn;

/// Who reads a log looks at the newest day of it.
const DAY: Duration = Duration::from_secs(86_400);

/// Warns each day as long as the end is near.
pub(super) async fn watch() {
    loop {
        if let Some(end) = transport::certificate_end().filter(|end| end.is_soon(unix_ms())) {
            warn!(certificate = %end, "a certificate must be renewed: once it expires, other processes reject this process");
        }
        tokio::time::sleep(DAY).await;
    }
}

/// Adds the end to what Prometheus is shown.
pub(super) fn show(all: &mut Exposition) {
    if let Some(end) = transport::certificate_end() {
        let help = "Unix time at which the first of this process's certificates expires.";
        let at = MetricValue::count(end.at_ms / 1000);
        all.add_own("certificate_end_timestamp_seconds", help, Kind::Gauge, &Labels::default(), at);
    }
}
