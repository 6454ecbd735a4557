import java.time.Duration;
import java.util.Arrays;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Produced;

/** Counts the words of a topic into another one with Kafka Streams, until the input ends. */
public final class WordCount {
  public static void main(String[] words) throws Exception {
    String from = words[1];
    String to = words[2];
    var config = new Properties();
    config.put("application.id", to);
    config.put("bootstrap.servers", words[0]);
    config.put("state.dir", words[3]);
    config.put("num.stream.threads", 2);
    config.put("commit.interval.ms", 100);
    config.put("default.key.serde", Serdes.StringSerde.class);
    config.put("default.value.serde", Serdes.StringSerde.class);
    config.put("consumer.auto.offset.reset", "earliest");
    config.put("consumer.heartbeat.interval.ms", 500);
    config.put("processing.guarantee", words[4]);
    if (words[4].equals("exactly_once_v2")) {
      // A restart waits until the former members have expired. The other guarantee tests the default of 45 s.
      config.put("consumer.session.timeout.ms", 10_000);
    }

    var builder = new StreamsBuilder();
    builder
        .<String, String>stream(from)
        .flatMapValues(line -> Arrays.asList(line.split(" ")))
        .groupBy((key, word) -> word)
        .count()
        .toStream()
        .mapValues(String::valueOf)
        .to(to, Produced.with(Serdes.String(), Serdes.String()));

    var streams = new KafkaStreams(builder.build(), config);
    streams.start();
    System.in.readAllBytes();
    if (!streams.close(Duration.ofSeconds(60))) {
      System.exit(1);
    }
  }
}
