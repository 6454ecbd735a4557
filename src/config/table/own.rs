//! Settings that Kafka does not have; their names start with `ringmain.`.

use super::{Setting, settings};

pub(super) const ROWS: &[Setting] = settings! {
    ["ringmain.admin.listener", String, "127.0.0.1:9644", NonEmpty, High, ReadOnly, Effective,
      "The address of the admin HTTP server (`/metrics`, `/healthz`, `/readyz`), as host:port; \
       port 0 picks a free one."],
    ["ringmain.commit.log.bytes", Long, "268435456", AtLeast(4194304), Medium, ReadOnly, Effective,
      "The size of each core's commit log, in bytes. It is written once at the first start, and \
       again when the size changes."],
    ["ringmain.coordinator.bytes", Long, "268435456", AtLeast(1048576), Medium, ReadOnly, Effective,
      "The most that groups, their members and committed offsets may occupy on one core, in bytes; \
       beyond it new members and new offsets are refused with COORDINATOR_NOT_AVAILABLE."],
    ["ringmain.cores", String, "all", NonEmpty, High, ReadOnly, Effective,
      "The cores that Ringmain runs on, one executor each: `all` the process may use, or a list \
       such as `0-3` or `0,2`."],
    ["ringmain.direct.bytes", Long, "131072", AtLeast(4096), Low, ReadOnly, Effective,
      "Where so many bytes of a partition wait for the disk, they are written to its segment at once \
       and not to the core's commit log first, in bytes. `ringmain tune profile` measures what suits \
       the disk."],
    ["ringmain.network.in.bytes", Long, "134217728", AtLeast(1048576), Medium, ReadOnly, Effective,
      "The most that the requests being read or processed on one core may occupy, in bytes; \
       beyond it one more is read, and the other sockets are not."],
    ["ringmain.placement.interval.ms", Long, "10000", AtLeast(0), Medium, ClusterWide, Effective,
      "How often the load of the cores is compared, in milliseconds: partitions move from a busy core to \
       an idle one while they are used. With 0 they stay where they are."],
    ["ringmain.placement.pinned", List, "", PinnedPartitions, Medium, PerBroker, Effective,
      "Partitions that belong on a core of this broker, each as TOPIC-PARTITION:CORE, such as \
       `orders-3:1`. They move there, and the load of the cores moves them no more."],
    ["ringmain.poll.us", Long, "0", Between(0, 1000), Low, ReadOnly, Effective,
      "How long a core without work looks for some before it sleeps, in microseconds. It saves the time \
       to wake up, and takes processor time. `ringmain tune profile` measures what suits the machine."],
    ["ringmain.producer.state.bytes", Long, "268435456", AtLeast(65536), Medium, ClusterWide, Effective,
      "Memory for the state of idempotent and transactional producers on one core, in bytes; a producer \
       takes 384 for each partition that it writes to. When it is full, producers idle for an hour are \
       evicted, and new producers get the retriable KAFKA_STORAGE_ERROR."],
    ["ringmain.tail.cache.bytes", Long, "268435456", AtLeast(0), High, ReadOnly, Effective,
      "How much of the newest records one core keeps in memory for its consumers, in bytes."],
};
