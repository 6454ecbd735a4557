//! Settings that Kafka does not have; their names start with `ringmain.`.

use super::{Setting, settings};

pub(super) const ROWS: &[Setting] = settings! {
    ["ringmain.admin.listener", String, "127.0.0.1:9644", NonEmpty, ReadOnly, Effective,
      "The address of the admin HTTP server (the console, `/v1`, `/metrics`, probes), as host:port; \
       port 0 picks a free one."],
    ["ringmain.admin.security.listener", String, null, Any, ReadOnly, Effective,
      "The client listener whose TLS settings and users the admin HTTP server uses. If not set, that \
       server has no TLS, and only local callers can log in."],
    ["ringmain.backlog.bytes", Long, "1099511627776", AtLeast(0), ReadOnly, Effective,
      "The most that a node keeps in its backlog files, in bytes. While the disk is the bottleneck, records \
       stay there instead of being written a second time to their segments. With 0, all go to their segments at once."],
    ["ringmain.commit.log.bytes", Long, "268435456", AtLeast(4194304), ReadOnly, Effective,
      "Size of each core's commit log (write-ahead log), in bytes. It is preallocated at first \
       startup and when the size changes. The default shrinks to fit the disk and the memory."],
    ["ringmain.console.allow.remote", Boolean, "false", Any, ReadOnly, Effective,
      "Whether a console without a log-in serves records and accepts changes from other hosts. If false, \
       only loopback callers may read records or change anything."],
    ["ringmain.console.allowed.hosts", List, "", Any, ReadOnly, Effective,
      "Further host names that admin HTTP, the console and the schema registry accept in the `Host` header, such as that of a reverse proxy."],
    ["ringmain.console.schema.registry.basic.auth.user.info", Password, null, Any, ReadOnly, Effective,
      "`USER:PASSWORD` with which the console logs in to `ringmain.console.schema.registry.url`, for all its users."],
    ["ringmain.console.schema.registry.ssl.truststore.location", String, null, Any, ReadOnly, Effective,
      "A PEM, PKCS12 or JKS file with the authorities that the console trusts for \
       `ringmain.console.schema.registry.url`. If not set, it trusts the system's."],
    ["ringmain.console.schema.registry.ssl.truststore.password", Password, null, Any, ReadOnly, Effective,
      "The password of `ringmain.console.schema.registry.ssl.truststore.location`, if it has one."],
    ["ringmain.console.schema.registry.url", String, null, Any, ReadOnly, Effective,
      "The `http` or `https` URL of another schema registry for the console, without credentials. It is not used if \
       `ringmain.schema.registry.listen` is set."],
    ["ringmain.coordinator.bytes", Long, "268435456", AtLeast(1048576), ClusterWide, Effective,
      "Memory limit per core for groups, members and committed offsets, in bytes. Above it, new \
       members and offsets get COORDINATOR_NOT_AVAILABLE."],
    ["ringmain.cordoned", Boolean, "false", Any, PerBroker, Effective,
      "Whether placement and rebalancing give this broker no new replicas. `ringmain cluster \
       decommission` sets it; it cannot be set in the file."],
    ["ringmain.cores", String, "all", NonEmpty, ReadOnly, Effective,
      "The cores that Ringmain runs on, one executor each: `all` the process may use, or a list \
       such as `0-3` or `0,2`. If not set, a CPU quota or little memory can mean fewer executors."],
    ["ringmain.direct.bytes", Long, "131072", AtLeast(4096), ClusterWide, Effective,
      "Pending write size at which a partition bypasses the commit log and writes directly to \
       its segment, in bytes. It is four times as much while the partition writes to the backlog. `ringmain tune profile` recommends a value."],
    ["ringmain.disk.bytes.per.second", Long, "0", AtLeast(0), ReadOnly, Effective,
      "The write throughput that each data directory's volume allows. With 0, the broker learns it from the first stalls."],
    ["ringmain.disk.operations.per.second", Long, "0", AtLeast(0), ReadOnly, Effective,
      "The write IOPS that each data directory's volume allows. With 0, the broker learns them from the first stalls."],
    ["ringmain.initial.topics", String, null, Any, ReadOnly, Effective,
      "Topics that the broker creates at each startup unless they exist, as NAME:PARTITIONS:REPLICAS with an optional \
       :CLEANUP_POLICY, separated by commas."],
    ["ringmain.io.backend", String, "auto", OneOfIgnoringCase(&["auto", "io_uring", "epoll"]), ReadOnly, Effective,
      "How shards do I/O. `auto` uses io_uring, and falls back to epoll with a warning; `io_uring` refuses to start \
       without it. A running broker reports the backend in use."],
    ["ringmain.io.share.catch.up", Int, "100", Between(1, 1000), ReadOnly, Effective,
      "The share of fetches from the disk in the time that a disk has beside small appends."],
    ["ringmain.io.share.compaction", Int, "100", Between(1, 1000), ReadOnly, Effective,
      "The share of compaction in the time that a disk has beside small appends."],
    ["ringmain.io.share.deletion", Int, "100", Between(1, 1000), ReadOnly, Effective,
      "The share of deletions in the time that a disk has beside small appends."],
    ["ringmain.io.share.disk.moves", Int, "100", Between(1, 1000), ReadOnly, Effective,
      "The share of moves between disks in the time that a disk has beside small appends."],
    ["ringmain.io.share.recycling", Int, "100", Between(1, 1000), ReadOnly, Effective,
      "The share of writes from the commit log to segments in the time that a disk has beside small appends."],
    ["ringmain.io.share.scrubbing", Int, "100", Between(1, 1000), ReadOnly, Effective,
      "The share of scrubbing in the time that a disk has beside small appends."],
    ["ringmain.io.share.uploads", Int, "100", Between(1, 1000), ReadOnly, Effective,
      "The share of reads for the object store in the time that a disk has beside small appends."],
    ["ringmain.io.share.write.back", Int, "100", Between(1, 1000), ReadOnly, Effective,
      "The share of write-back from the backlog in the time that a disk has beside small appends."],
    ["ringmain.io.splice.enable", Boolean, "true", Any, ReadOnly, Effective,
      "Whether fetches may send files with `splice`. If false, or if `splice` fails its test at startup, they read and copy."],
    ["ringmain.leader.racks", List, "", Any, ClusterWide, Effective,
      "The racks in which partitions have their leaders, best first, unless their topic names its own. \
       The value in the controller's file counts for all nodes."],
    ["ringmain.links.enable", Boolean, "true", Any, ReadOnly, Effective,
      "Whether this node takes part in links. If false, it refuses `ringmain link create` and connects to no source."],
    ["ringmain.links.promote.quiet.ms", Int, "5000", AtLeast(500), ReadOnly, Effective,
      "How long nothing must be written at a link's source before a promotion completes, in milliseconds. \
       A producer that pauses for longer is taken to have stopped."],
    ["ringmain.links.sync.interval.ms", Int, "5000", Between(250, 5000), ReadOnly, Effective,
      "How often a link polls its source for topics, leaders, group offsets, ACLs and quotas, in milliseconds."],
    ["ringmain.log.dir.io.timeout.ms", Int, "30000", AtLeast(1000), ReadOnly, Effective,
      "One of several data directories fails when an operation on it takes longer than this, in milliseconds. Unless this is set, a frozen file system does not fail."],
    ["ringmain.log.dirs.cordoned", Boolean, "false", Any, PerBroker, Effective,
      "Whether all working directories are in `cordoned.log.dirs`. The broker sets it, so that the \
       controller gives it no new replicas."],
    ["ringmain.log.format", String, "text", OneOfIgnoringCase(&["text", "json"]), ReadOnly, Effective,
      "The format of the log on stderr: text, or one JSON object per line."],
    ["ringmain.log.slow.request.ms", Long, "1000", AtLeast(0), ReadOnly, Effective,
      "A request that takes longer than this is logged, in milliseconds; 0 logs none."],
    ["ringmain.memory.bytes", Long, "0", AtLeast(0), ReadOnly, Effective,
      "Memory for the whole broker, in bytes. The budgets that are not set shrink to fit it. 0 means \
       the control group's limit, or else the machine's memory."],
    ["ringmain.metrics.max.client.bytes", Long, "33554432", AtLeast(0), ReadOnly, Effective,
      "The most bytes that the series pushed by clients take in `/metrics`, and about as much memory. \
       One client gets at most a 32nd."],
    ["ringmain.metrics.max.groups", Int, "5000", AtLeast(0), ReadOnly, Effective,
      "The most pairs of a consumer group and a topic that have their own series in `/metrics`."],
    ["ringmain.metrics.max.partitions", Int, "10000", AtLeast(0), ReadOnly, Effective,
      "The most partitions that have their own series in `/metrics`."],
    ["ringmain.metrics.max.topics", Int, "1000", AtLeast(0), ReadOnly, Effective,
      "The most topics that have their own series in `/metrics`."],
    ["ringmain.network.in.bytes", Long, "134217728", AtLeast(1048576), ClusterWide, Effective,
      "Memory limit per core for requests being read or processed, in bytes. At the limit, one \
       more request is read and the others wait."],
    ["ringmain.placement.connections.enable", Boolean, "true", Any, ReadOnly, Effective,
      "Whether a client's connection moves to the core that owns the partitions of most of its produced \
       and fetched bytes. If false, it stays on the core that accepted it."],
    ["ringmain.placement.cores.min", String, "1", CoreCount, ClusterWide, Effective,
      "The least number of cores in use, or `all`. Under a light load a node runs its partitions on fewer \
       cores, which saves CPU and fsyncs."],
    ["ringmain.placement.interval.ms", Long, "10000", AtLeast(0), ClusterWide, Effective,
      "How often partitions are rebalanced from busy cores to idle ones, in milliseconds; 0 \
       disables rebalancing."],
    ["ringmain.placement.pinned", List, "", PinnedPartitions, PerBroker, Effective,
      "Partitions pinned to a core and excluded from rebalancing, each as TOPIC-PARTITION:CORE, \
       such as `orders-3:1`."],
    ["ringmain.placement.window.ms", Int, "10000", Between(2000, 1200000), ReadOnly, Effective,
      "How long the load must stay low before a node uses fewer cores, in milliseconds. \
       The window grows if bursts recur."],
    ["ringmain.poll.us", Long, "0", Between(0, 1000), ClusterWide, Effective,
      "How long an idle core busy-polls before sleeping, in microseconds. Lowers latency at the \
       cost of CPU time. `ringmain tune profile` recommends a value."],
    ["ringmain.producer.state.bytes", Long, "268435456", AtLeast(65536), ClusterWide, Effective,
      "Memory for the state of idempotent and transactional producers on one core, in bytes; a producer \
       takes 384 for each partition that it writes to. When it is full, producers idle for an hour are \
       evicted, and new producers get the retriable KAFKA_STORAGE_ERROR."],
    ["ringmain.reassignment.throttled.rate", Long, "9223372036854775807", AtLeast(0), ClusterWide, Effective,
      "The most that a node sends, and the most that it receives, for replicas that a reassignment \
       adds, in bytes per second. 0 pauses the copying."],
    ["ringmain.rebalance.disk.max.percent", Int, "80", Between(20, 98), ClusterWide, Effective,
      "A disk that is fuller gives up replicas until it is 10 points below this, and new partitions avoid it."],
    ["ringmain.rebalance.mode", String, "auto", OneOf(&["auto", "off", "repair", "continuous"]), ClusterWide, Effective,
      "What the cluster moves by itself. `repair` rebuilds the replicas of dead nodes, relieves nearly full \
       disks, and spreads partitions over racks. `continuous` also evens out disk space and traffic. `auto` is `repair`, or `off` in a cluster \
       that was upgraded from 0.4.0 or earlier. The value in the controller's file counts for all nodes."],
    ["ringmain.rebalance.node.moves.max", Int, "2", Between(1, 50), ClusterWide, Effective,
      "The most automatic copies that a node sends and receives at a time."],
    ["ringmain.rebalance.node.timeout.ms", Long, "1800000", Between(1000, 2592000000), ClusterWide, Effective,
      "How long a broker must be down before its replicas are rebuilt elsewhere, in milliseconds. The other \
       waits of automatic moves are proportional to it."],
    ["ringmain.rebalance.paused", Boolean, "false", Any, ClusterWide, Effective,
      "Stops all automatic moves. `ringmain cluster reassignments --pause` sets it."],
    ["ringmain.rebalance.throttled.rate", Long, "10485760", AtLeast(1024), ClusterWide, Effective,
      "The most that a node sends, and the most that it receives, for automatic moves, in bytes per second. \
       What producers write to the moving partitions is added."],
    ["ringmain.schema.registry.listen", String, null, Any, ReadOnly, Effective,
      "The address of the schema registry, as host:port; an empty host means all interfaces. If not set, the node runs \
       no registry. Set it on all brokers or on none. A dedicated controller accepts it and starts nothing."],
    ["ringmain.schema.registry.running", Boolean, "false", Any, PerBroker, Effective,
      "Whether the broker runs a schema registry. The broker sets it, so that all nodes protect `_schemas`."],
    ["ringmain.schema.registry.security.listener", String, null, Any, ReadOnly, Effective,
      "The client listener whose TLS settings and users the schema registry uses. If not set, it takes one that \
       authenticates clients, or else one with TLS, if the node has such a listener."],
    ["ringmain.scram.initial.users", Password, null, Any, ReadOnly, Effective,
      "SCRAM users that are stored once, at the cluster's first start. Entries are separated by `;` and \
       written as for `kafka-storage --add-scram`: `SCRAM-SHA-256=[name=admin,password=...]`."],
    ["ringmain.scrub.bytes.per.second", Long, "8388608", AtLeast(0), ReadOnly, Effective,
      "The rate at which a node reads its logs to find damage, for all cores \
       together; 0 disables scrubbing."],
    ["ringmain.scrub.interval.ms", Int, "21600000", AtLeast(100), ReadOnly, Effective,
      "The pause between two scrubbing passes, in milliseconds. The first pass begins at startup."],
    ["ringmain.shards", Int, "0", Between(0, 1024), ReadOnly, Effective,
      "The number of executors, which then share `ringmain.cores` without being pinned, and are shown \
       as cores 0 and up. 0 pins one to each core."],
    ["ringmain.shutdown.timeout.ms", Long, "0", AtLeast(0), ReadOnly, Effective,
      "A node that is still running this many milliseconds after SIGTERM or SIGINT exits with code 1, and recovers \
       at its next startup. 0 sets no limit."],
    ["ringmain.tail.cache.bytes", Long, "268435456", AtLeast(0), ClusterWide, Effective,
      "Size of each core's in-memory cache of recent records, in bytes."],
    ["ringmain.test.overload", Boolean, "false", Any, ClusterWide, Effective,
      "For tests. Makes the broker treat its disks as overloaded: large appends go to the backlog, and idle time \
       starts no write-back."],
    ["ringmain.zookeeper.ignored", Boolean, "false", Any, ReadOnly, Effective,
      "Whether the node was given `zookeeper.connect` and runs alone. The broker sets it, so that `ringmain cluster \
       status` and the console warn of that."],
};
