//! Ranges that an executor reads through the relay with one request.

use perennial_rpc::executor::relay::{RANGE_BYTES_MAX, ask_batch};

use super::*;

const DIGEST: FileDigest = FileDigest::from_bytes([3; 32]);

#[tokio::test]
async fn a_batch_is_one_request_to_each_jobmanager_until_one_has_its_ranges() {
    let content = Vec::from_iter((0..3 * RANGE_BYTES_MAX).map(|at| (at % 251) as u8));
    let (directory, stores) = (tempfile::tempdir().unwrap(), [(); 3].map(|()| Store::default()));
    let [lacking, old, current] = &stores;
    for store in [old, current] {
        lock(&store.0).files.insert(DIGEST, content.clone());
    }
    lock(&old.0).ignores_batches = true;
    let jobmanagers = [lacking.serve().await, old.serve().await, current.serve().await];
    let socket = directory.path().join("relay");
    let relay = Relay::bind(socket.clone()).unwrap();
    perennial_base::spawn(relay.serve(start(directory.path(), &jobmanagers).transfer));
    let read = async |ranges: Vec<Range<u64>>| {
        let (socket, expected) = (socket.clone(), ranges.clone());
        let ask = move || ask_batch(&socket, DIGEST, &mut ranges.into_iter(), Duration::from_secs(60));
        let blocks = spawn_blocking(ask).await.unwrap().unwrap();
        for (block, range) in blocks.iter().zip(expected) {
            assert!(*block == content[range.start as usize..range.end as usize]);
        }
        (blocks.len(), stores.each_ref().map(|store| store.asked().2))
    };
    let blocks = |bytes: u64| Vec::from_iter((0..2000).map(|number| number * 1000..number * 1000 + bytes));
    assert_eq!(read(blocks(10)).await, (128, [1; 3]), "limited by number");
    assert_eq!(read(blocks(RANGE_BYTES_MAX / 4)).await, (4, [1; 3]), "limited by bytes");
    assert_eq!(read(blocks(RANGE_BYTES_MAX + 1)).await, (0, [0; 3]), "left to single reads");
    lock(&current.0).files.clear();
    assert_eq!(read(blocks(10)).await, (0, [1; 3]), "refused");
}
