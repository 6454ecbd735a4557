import java.io.IOException;
import java.time.Duration;
import java.util.Collections;
import java.util.HashMap;
import java.util.HashSet;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** A member of a share group, as `queues.py` describes it. */
public class ShareWorker {
    public static void main(String[] words) throws IOException, InterruptedException {
        boolean isExplicit = words[3].equals("explicit");
        var config = new HashMap<String, Object>(Map.of("bootstrap.servers", words[0], "group.id", words[2]));
        boolean renews = words[3].equals("renew"), drains = renews || words[3].equals("drain");
        if (isExplicit || drains) config.put("share.acknowledgement.mode", "explicit");
        if (isExplicit || renews) {
            config.putAll(Map.of("share.acquire.mode", "record_limit", "max.poll.records", renews ? 10 : 2));
        }
        try (var consumer = new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(words[1]));
            if (drains) drain(consumer, renews);
            var renewed = new HashSet<Long>();
            for (int left = Integer.parseInt(words[4]); left > 0 || !renewed.isEmpty(); ) {
                int delivered = 0;
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    // The client hands out a renewed record again.
                    if (renewed.remove(record.offset())) {
                        consumer.acknowledge(record, AcknowledgeType.ACCEPT);
                        continue;
                    }
                    short count = record.deliveryCount().orElseThrow();
                    System.out.println(record.partition() + " " + record.offset() + " " + count + " " + record.value());
                    delivered++;
                    if (!isExplicit) continue;
                    var type = type(record.value(), count);
                    if (type == AcknowledgeType.RENEW) renewed.add(record.offset());
                    consumer.acknowledge(record, type);
                }
                if (isExplicit && delivered > 2) throw new AssertionError(delivered + " records in one poll");
                left -= delivered;
                if (words[3].equals("hold") && left <= 0) {
                    System.in.readAllBytes();
                    System.exit(0);
                }
                consumer.commitSync().forEach((partition, error) -> error.ifPresent(it -> { throw it; }));
            }
        }
    }

    static void drain(KafkaShareConsumer<String, String> consumer, boolean renews) throws InterruptedException {
        // The client hands out a renewed record again as the same object, and a redelivered one as another.
        var renewed = Collections.newSetFromMap(new IdentityHashMap<>());
        while (true) {
            long polledAt = System.nanoTime();
            var records = consumer.poll(Duration.ofSeconds(1));
            if (records.isEmpty()) continue;
            long receivedAt = System.nanoTime();
            Thread.sleep(20);
            long sentAt = System.nanoTime();
            for (var record : records) {
                boolean isNew = renews && !renewed.remove(record) && renewed.add(record);
                consumer.acknowledge(record, isNew ? AcknowledgeType.RENEW : AcknowledgeType.ACCEPT);
            }
            var results = consumer.commitSync();
            long answeredAt = System.nanoTime();
            results.forEach((partition, error) -> error.ifPresent(it -> System.err.println(partition + ": " + it)));
            var confirmed = results.keySet().stream()
                .filter(it -> results.get(it).isEmpty()).map(it -> it.partition()).collect(Collectors.toSet());
            for (var record : records) {
                String type = renewed.contains(record) ? "RENEW" : "ACCEPT";
                System.out.println(record.partition() + " " + record.offset() + " " + record.deliveryCount().orElseThrow()
                    + " " + record.value() + " " + (confirmed.contains(record.partition()) ? "" : "FAILED-") + type
                    + " " + polledAt + " " + receivedAt + " " + sentAt + " " + answeredAt);
            }
        }
    }

    static AcknowledgeType type(String value, short count) {
        return switch (value) {
            case "POISON" -> AcknowledgeType.RELEASE;
            case "RELEASE", "REJECT", "RENEW" -> count > 1 ? AcknowledgeType.ACCEPT : AcknowledgeType.valueOf(value);
            default -> AcknowledgeType.ACCEPT;
        };
    }
}
