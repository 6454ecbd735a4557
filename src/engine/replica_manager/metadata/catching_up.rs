//! Reapplies a shard's image when a disk that was stalled or full can perform the postponed changes.

use std::rc::Rc;
use std::time::Duration;

use crate::replica_manager::Store;
use crate::replica_manager::core::Core;
use ringmain_io::executor;

/// The polling interval. No event signals free space, or that another core has finished with the disk.
const INTERVAL: Duration = Duration::from_secs(1);

/// Runs until it is dropped.
pub(crate) async fn run_catch_up(core: Rc<impl Core>) {
    let watch = |_, store| watch_store(Rc::clone(&core), store);
    core.replicas().run_on_each_store(watch).await;
}

async fn watch_store(core: Rc<impl Core>, store: Rc<Store>) {
    loop {
        executor::tick(INTERVAL).await;
        if !core.replicas().can_catch_up(&store).await {
            continue;
        }
        let lock = core.replicas().image_lock().acquire(1).await;
        let (core, store) = (Rc::clone(&core), Rc::clone(&store));
        // Detached, because an image must not be cancelled halfway.
        executor::spawn_local(async move {
            let image = core.image();
            core.replicas().begin_catching_up(&store).await;
            core.open_partitions(&image).await;
            core.publish_image(&image);
            drop(lock);
        })
        .detach();
    }
}
