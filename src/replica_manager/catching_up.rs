//! Applies a shard's image again when a disk that was stalled or full can do what the image asked of it.

use std::rc::Rc;
use std::time::Duration;

use super::core::Shard;
use super::partitions::Store;
use crate::io::executor;
use crate::io::local::Semaphore;

/// Nothing announces free space, nor that another core has finished with the disk.
const INTERVAL: Duration = Duration::from_secs(1);

/// Runs until it is dropped. `image_turn` keeps images, moves and the shutdown out.
pub(super) async fn run_catch_up(shard: Rc<Shard>, image_turn: Semaphore) {
    let watch = |_, store| watch_store(Rc::clone(&shard), store, image_turn.clone());
    shard.partitions().keep_each_store(watch).await;
}

async fn watch_store(shard: Rc<Shard>, store: Rc<Store>, image_turn: Semaphore) {
    loop {
        executor::sleep(INTERVAL).await;
        if !shard.partitions().can_catch_up(&store).await {
            continue;
        }
        let turn = image_turn.acquire(1).await;
        let (shard, store) = (Rc::clone(&shard), Rc::clone(&store));
        // Detached, because an image must not be cancelled halfway.
        executor::spawn_local(async move {
            let image = shard.image();
            shard.partitions().begin_catching_up(&store).await;
            shard.open_partitions(&image).await;
            shard.show_image(&image);
            drop(turn);
        })
        .detach();
    }
}
