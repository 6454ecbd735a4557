//! Broker settings of listeners, connections, requests, quotas and metrics.

use super::reasons::*;
use super::{Setting, settings};

pub(super) const ROWS: &[Setting] = settings! {
    ["advertised.listeners", String, null, Any, ReadOnly, Effective,
      "The address that clients of each listener are told to connect to, as NAME://HOST:PORT, if it \
       differs from `listeners`; required for a wildcard address."],
    ["alter.log.dirs.replication.quota.window.num", Int, "11", AtLeast(1), ReadOnly,
      Inert(MOVE_THROTTLE),
      "How many windows the quota for moves between directories remembers."],
    ["alter.log.dirs.replication.quota.window.size.seconds", Int, "1", AtLeast(1), ReadOnly,
      Inert(MOVE_THROTTLE),
      "The length of such a window, in seconds."],
    ["background.threads", Int, "10", AtLeast(1), ClusterWide, Inert(THREADS),
      "How many threads do background work."],
    ["client.quota.callback.class", Class, null, Any, ReadOnly, Refused(JAVA),
      "A Java class that computes client quotas."],
    ["connections.max.idle.ms", Long, "600000", Any, ReadOnly, Effective,
      "How long a connection may be idle before it is closed, in milliseconds; negative never \
       closes one."],
    ["controller.quota.window.num", Int, "11", AtLeast(1), ReadOnly, Effective,
      "The burst of the controller mutation quota, in windows of `controller.quota.window.size.seconds`."],
    ["controller.quota.window.size.seconds", Int, "1", AtLeast(1), ReadOnly, Effective,
      "The length of a window of `controller.quota.window.num`, in seconds."],
    ["fetch.max.bytes", Int, "57671680", AtLeast(1024), ReadOnly, Effective,
      "Maximum size of the records in a Fetch response, in bytes, regardless of the client's \
       limit."],
    ["fetch.purgatory.purge.interval.requests", Int, "1000", Any, ReadOnly,
      Inert(PURGATORY),
      "How many parked Fetch requests trigger a purge."],
    ["kafka.metrics.polling.interval.secs", Int, "10", AtLeast(1), ReadOnly, Inert(METRICS),
      "How often metrics reporters are polled, in seconds."],
    ["kafka.metrics.reporters", List, "", Any, ReadOnly, Inert(METRICS),
      "Java classes that report the older metrics."],
    ["listener.security.protocol.map", String,
      "PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL", Any,
      ReadOnly, Effective,
      "Which protocol each listener name stands for: PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL."],
    ["listeners", String, "PLAINTEXT://127.0.0.1:9092", Any, ReadOnly, Effective,
      "The addresses to listen on, as a comma-separated list of NAME://HOST:PORT; port 0 picks a free \
       port."],
    ["max.connection.creation.rate", Int, "2147483647", AtLeast(0), ClusterWide,
      Effective,
      "Maximum new connections per second on this node; further ones wait. Allows a burst of one \
       second's worth. 0 acts as 1."],
    ["max.connections", Int, "2147483647", AtLeast(0), ClusterWide, Effective,
      "Maximum open client connections on this node; further ones wait until one closes. 0 is \
       ignored in a file and rejected at runtime."],
    ["max.connections.per.ip", Int, "2147483647", AtLeast(0), ClusterWide, Effective,
      "Maximum open connections from one IP address to this node; further ones are closed. 0 \
       requires `max.connections.per.ip.overrides`."],
    ["max.connections.per.ip.overrides", String, "", Any, ClusterWide,
      Effective,
      "Per-host replacements for `max.connections.per.ip`, such as `10.0.0.5:100,app-1:200`. \
       Host names are resolved at startup and when their entries change."],
    ["max.incremental.fetch.session.cache.slots", Int, "1000", AtLeast(0), ReadOnly,
      Effective,
      "Maximum incremental fetch sessions (KIP-227), divided among the cores."],
    ["max.request.partition.size.limit", Int, "2000", AtLeast(1), ReadOnly, Effective,
      "Maximum partitions in a DescribeTopicPartitions response."],
    ["metric.reporters", List, "", Any, ClusterWide, Inert(METRICS),
      "Java classes that report metrics."],
    ["metrics.num.samples", Int, "2", AtLeast(1), ReadOnly, Inert(METRICS),
      "How many samples a metric keeps."],
    ["metrics.recording.level", String, "INFO", Any, ReadOnly, Inert(METRICS),
      "The most detailed level of metrics that is recorded."],
    ["metrics.sample.window.ms", Long, "30000", AtLeast(1), ReadOnly, Inert(METRICS),
      "The length of a metric's sample, in milliseconds."],
    ["num.io.threads", Int, "8", AtLeast(1), ClusterWide, Inert(THREADS),
      "How many threads process requests."],
    ["num.network.threads", Int, "3", AtLeast(1), ClusterWide, Inert(THREADS),
      "How many threads serve the sockets."],
    ["num.replica.alter.log.dirs.threads", Int, null, Any, ReadOnly, Inert(THREADS),
      "How many threads move replicas between directories."],
    ["queued.max.request.bytes", Long, "-1", Any, ReadOnly, Effective,
      "Maximum total bytes of requests over 32 KiB that this node is reading or processing; \
       further ones wait. One request at a time \
       may exceed it. -1 leaves only \
       `ringmain.network.in.bytes`."],
    ["queued.max.requests", Int, "500", AtLeast(1), ReadOnly, Effective,
      "Maximum requests in progress on this node; further ones wait. Waiting Fetch, JoinGroup \
       and SyncGroup requests do not count, nor does any request after 5 seconds. Applies only \
       when set."],
    ["quota.window.num", Int, "11", AtLeast(1), ReadOnly, Effective,
      "The burst of a client quota, in windows of `quota.window.size.seconds`."],
    ["quota.window.size.seconds", Int, "1", AtLeast(1), ReadOnly, Effective,
      "The length of a window of `quota.window.num`, in seconds."],
    ["request.timeout.ms", Int, "30000", Any, ReadOnly, Inert(PEER_TIMEOUTS),
      "How long one broker waits for another's answer, in milliseconds."],
    ["socket.connection.setup.timeout.max.ms", Long, "30000", Any, ReadOnly,
      Inert(PEER_TIMEOUTS),
      "The longest wait for a connection to another broker, in milliseconds."],
    ["socket.connection.setup.timeout.ms", Long, "10000", Any, ReadOnly, Inert(PEER_TIMEOUTS),
      "The first wait for a connection to another broker, in milliseconds."],
    ["socket.listen.backlog.size", Int, "50", AtLeast(1), ReadOnly, Effective,
      "Maximum connections waiting to be accepted, divided among the cores, down to 25 each. Applies only when \
       set; otherwise each core allows 4096."],
    ["socket.receive.buffer.bytes", Int, "102400", Any, ReadOnly, Effective,
      "SO_RCVBUF of client connections, in bytes. Applies only when set; otherwise, and with -1, \
       the kernel autotunes the buffer."],
    ["socket.request.max.bytes", Int, "104857600", AtLeast(1), ReadOnly, Effective,
      "The largest request accepted, in bytes; a larger one closes its connection."],
    ["socket.send.buffer.bytes", Int, "102400", Any, ReadOnly, Effective,
      "SO_SNDBUF of client connections, in bytes. Applies only when set; otherwise, and with -1, \
       the kernel autotunes the buffer."],
    ["telemetry.max.bytes", Int, "1048576", AtLeast(1), ReadOnly, Effective,
      "The largest push of client metrics (KIP-714), in bytes, both compressed and decompressed."],
};
