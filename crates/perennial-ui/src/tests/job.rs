//! The page of a job.

use std::sync::atomic::Ordering::Relaxed;

use perennial_types::config::{Origin, options};
use perennial_types::{Parallelism, RequestId, Rescale, RescaleStep, VertexId};

use super::*;

const JOB: &str = "/ui/jobs/03030303030303030303030303030303";

#[tokio::test]
async fn cancelling_names_the_action_and_what_happens_to_checkpoints() {
    let fake = Fake::new(3, 1);
    for (retention, effect) in [("DELETE_ON_CANCELLATION", "are deleted"), ("RETAIN_ON_CANCELLATION", "are retained")] {
        let mut config = Configuration::new();
        config.set(options::CHECKPOINTING_EXTERNALIZED.key, retention, Origin::Flag(String::new())).unwrap();
        let html = get(&crate::router(fake.clone(), fake.clone(), Router::new(), &config), JOB).await.1;
        let form = html.split("/cancel\"").nth(1).unwrap().split("</form>").next().unwrap();
        assert!([effect, ">Cancel job</button>", ">Go back</button>"].iter().all(|part| form.contains(part)), "{form}");
    }
}

#[tokio::test]
async fn any_metric_has_a_chart() {
    let app = app(&Fake::new(3, 1));
    let html = get(&app, &format!("{JOB}?tab=metrics&agg=max&m=numBytesOut%7Cunknown")).await.1;
    assert_eq!(html.matches("class=\"chart\"").count(), 1, "{html}");
    assert!(html.contains("numBytesOut · Max") && html.contains(">busyTimeMsPerSecond</a>"), "{html}");
    assert!(html.split("<tr data-key=").nth(1).unwrap().starts_with("\"numRecords"), "{html}");
}

#[tokio::test]
async fn a_pending_rescale_can_be_withdrawn_and_ends_with_its_job() {
    let fake = Fake::new(3, 1);
    let app = app(&fake);
    let vertex = VertexId::from_bytes([0; 16]);
    let (request, wanted, before) = (RequestId::random(), vec![(vertex, 10)], vec![(vertex, 1)]);
    fake.rescale.set(Rescale { request, wanted, before, step: RescaleStep::Wanted, given_up: None, at_ms: 1 }).unwrap();
    for is_cancelled in [true, false] {
        fake.is_cancelled.store(is_cancelled, Relaxed);
        let html = get(&app, JOB).await.1;
        let shown = ["Rescaling to parallelism 10", "/withdraw-rescale"].map(|text| html.contains(text));
        assert_eq!(shown, [!is_cancelled; 2], "{html}");
        let click = Request::post(format!("{JOB}/withdraw-rescale")).body(Body::empty()).unwrap();
        app.clone().oneshot(click).await.unwrap();
        assert_eq!(fake.requested.get().cloned(), (!is_cancelled).then(|| Parallelism::Vertices([(vertex, 1)].into())));
    }
}
