import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.*;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.IsolationLevel;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * usage: TopicShell BOOTSTRAP
 *
 * <p>Runs lines of `COMMAND TOPIC WORD...` on topics of one partition, and prints a line for each: its result, or the error.
 */
public class TopicShell {
  static Admin admin;
  static Producer<byte[], byte[]> plain, transactional;

  public static void main(String[] arguments) throws Exception {
    Map<String, Object> config = new HashMap<>(Map.of("bootstrap.servers", arguments[0]));
    admin = Admin.create(config);
    config.putAll(Map.of("batch.size", 1_000_000, "linger.ms", 60_000));
    plain = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer());
    config.putAll(Map.of("transactional.id", "topic-shell", "transaction.timeout.ms", 600_000));
    transactional = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer());
    BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
    for (String line; (line = input.readLine()) != null; ) {
      List<String> words = List.of(line.split(" "));
      try {
        System.out.println(run(words.get(0), words.get(1), words.subList(2, words.size())));
      } catch (ExecutionException error) {
        System.out.println(error.getCause().getClass().getSimpleName() + ": " + error.getCause().getMessage());
      }
    }
    System.exit(0);
  }

  static String run(String command, String topic, List<String> words) throws Exception {
    TopicPartition partition = new TopicPartition(topic, 0);
    switch (command) {
      case "create" -> {
        Map<String, String> configs = new HashMap<>();
        words.forEach(word -> configs.put(word.split("=")[0], word.split("=", 2)[1]));
        admin.createTopics(List.of(new NewTopic(topic, Optional.of(1), Optional.empty()).configs(configs))).all().get();
      }
      case "alter" -> {
        List<AlterConfigOp> changes = words.stream().map(TopicShell::change).toList();
        admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.TOPIC, topic), changes)).all().get();
      }
      case "produce" -> sendBatch(plain, topic, words);
      case "begin" -> {
        transactional.initTransactions();
        transactional.beginTransaction();
        sendBatch(transactional, topic, words);
      }
      case "delete-records" ->
          admin.deleteRecords(Map.of(partition, RecordsToDelete.beforeOffset(Long.parseLong(words.get(0))))).all().get();
      case "list" -> {
        var options = new ListOffsetsOptions(IsolationLevel.valueOf(words.get(0)));
        var found = admin.listOffsets(Map.of(partition, spec(words.get(1))), options).partitionResult(partition).get();
        return found.offset() + " " + found.timestamp() + " " + found.leaderEpoch().orElse(-1);
      }
      default -> throw new IllegalArgumentException(command);
    }
    return "ok";
  }

  /** `KEY=VALUE` sets, and `KEY` deletes. */
  static AlterConfigOp change(String word) {
    String[] parts = word.split("=", 2);
    return parts.length == 2
        ? new AlterConfigOp(new ConfigEntry(parts[0], parts[1]), AlterConfigOp.OpType.SET)
        : new AlterConfigOp(new ConfigEntry(word, null), AlterConfigOp.OpType.DELETE);
  }

  /** A record of 200 kB for each timestamp. */
  static void sendBatch(Producer<byte[], byte[]> producer, String topic, List<String> timestamps) throws Exception {
    var sent = timestamps.stream()
        .map(it -> producer.send(new ProducerRecord<>(topic, 0, Long.valueOf(it), null, new byte[200_000])))
        .toList();
    producer.flush();
    for (var result : sent) result.get();
  }

  static OffsetSpec spec(String timestamp) {
    return switch (timestamp) {
      case "-1" -> OffsetSpec.latest();
      case "-2" -> OffsetSpec.earliest();
      case "-3" -> OffsetSpec.maxTimestamp();
      case "-4" -> OffsetSpec.earliestLocal();
      case "-5" -> OffsetSpec.latestTiered();
      case "-6" -> OffsetSpec.earliestPendingUpload();
      default -> OffsetSpec.forTimestamp(Long.parseLong(timestamp));
    };
  }
}
