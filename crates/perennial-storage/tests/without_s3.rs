//! Storage in a program without the feature `s3`. The workspace's tests have that feature, so `tests/run` builds this test separately.
#![cfg(not(feature = "s3"))]

use std::io;

use perennial_storage::StorageResolver;

#[test]
fn an_address_of_s3_is_refused_with_the_name_of_the_feature() {
    let resolver = StorageResolver::default();
    let refused = resolver.open(&"s3://bucket/path".into()).err().unwrap();
    assert_eq!(refused.kind(), io::ErrorKind::Unsupported);
    assert!(refused.to_string().contains("feature `s3`"), "{refused}");
    assert!(
        ["/absolute", "file:/absolute", "file:///absolute"].iter().all(|uri| resolver.open(&(*uri).into()).is_ok())
    );
}
