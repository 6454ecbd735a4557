import java.io.IOException;
import java.time.Duration;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** A member of a share group, as `queues.py` describes it. */
public class ShareWorker {
    public static void main(String[] words) throws IOException {
        boolean isExplicit = words[3].equals("explicit");
        var config = new HashMap<String, Object>(Map.of("bootstrap.servers", words[0], "group.id", words[2]));
        if (isExplicit) {
            config.putAll(Map.of(
                "share.acknowledgement.mode", "explicit", "share.acquire.mode", "record_limit", "max.poll.records", 2));
        }
        try (var consumer = new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(words[1]));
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

    static AcknowledgeType type(String value, short count) {
        if (value.equals("POISON")) return AcknowledgeType.RELEASE;
        return count > 1 ? AcknowledgeType.ACCEPT : AcknowledgeType.valueOf(value);
    }
}
