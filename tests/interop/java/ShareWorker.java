import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/**
 * Acknowledges explicitly, with the record limit. A record's value says what happens to its first delivery; later ones
 * are accepted. Prints value and delivery count. Arguments: bootstrap, topic, group, the number of deliveries.
 */
public class ShareWorker {
    public static void main(String[] words) {
        Map<String, Object> config = Map.of(
            "bootstrap.servers", words[0], "group.id", words[2], "share.acknowledgement.mode", "explicit",
            "share.acquire.mode", "record_limit", "max.poll.records", 2);
        try (var consumer = new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(words[1]));
            boolean hasRenewed = false;
            for (int left = Integer.parseInt(words[3]); left > 0; ) {
                var records = consumer.poll(Duration.ofSeconds(1));
                if (records.count() > 2) throw new AssertionError(records.count() + " records in one poll");
                for (var record : records) {
                    short count = record.deliveryCount().orElseThrow();
                    var type = count > 1 ? AcknowledgeType.ACCEPT : AcknowledgeType.valueOf(record.value());
                    if (type == AcknowledgeType.RENEW && hasRenewed) type = AcknowledgeType.ACCEPT;
                    hasRenewed |= type == AcknowledgeType.RENEW;
                    consumer.acknowledge(record, type);
                    System.out.println(record.value() + ":" + count);
                    left--;
                }
                consumer.commitSync().forEach((partition, error) -> error.ifPresent(it -> { throw it; }));
            }
        }
    }
}
