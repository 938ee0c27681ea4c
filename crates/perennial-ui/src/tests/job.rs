//! The page of a job.

use perennial_types::config::{Origin, options};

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
