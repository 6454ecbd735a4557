import java.io.IOException;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.functions.FlatMapFunction;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.connector.kafka.source.enumerator.initializer.OffsetsInitializer;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.util.Collector;

/** Copies `in` to `out` exactly once, until it is killed. Arguments: bootstrap servers, the record to fail at. */
public class FlinkCopy {
    /** Fails once with the record in an open transaction, which the restarted job must abort. */
    public record FailOnce(String poison) implements FlatMapFunction<String, String> {
        private static final AtomicBoolean hasFailed = new AtomicBoolean();

        @Override
        public void flatMap(String value, Collector<String> out) throws IOException {
            out.collect(value);
            if (value.equals(poison) && !hasFailed.getAndSet(true)) {
                // Until the test has seen the record in the topic.
                System.in.read();
                throw new IllegalStateException("the planned failure");
            }
        }
    }

    public static void main(String[] arguments) throws Exception {
        var environment = StreamExecutionEnvironment.createLocalEnvironment(2);
        environment.enableCheckpointing(1000);
        environment.getConfig().disableClosureCleaner();
        var source = KafkaSource.<String>builder()
                .setBootstrapServers(arguments[0])
                .setTopics("in")
                .setGroupId("flink")
                .setStartingOffsets(OffsetsInitializer.earliest())
                .setValueOnlyDeserializer(new SimpleStringSchema())
                .build();
        var sink = KafkaSink.<String>builder()
                .setBootstrapServers(arguments[0])
                .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
                .setTransactionalIdPrefix("copy")
                // Flink's default of an hour exceeds transaction.max.timeout.ms, as with Kafka.
                .setProperty("transaction.timeout.ms", "600000")
                .setRecordSerializer(KafkaRecordSerializationSchema.<String>builder()
                        .setTopic("out")
                        .setValueSerializationSchema(new SimpleStringSchema())
                        .build())
                .build();
        environment.fromSource(source, WatermarkStrategy.noWatermarks(), "in")
                .flatMap(new FailOnce(arguments[1]))
                .sinkTo(sink);
        environment.execute();
    }
}
