import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.TreeMap;
import java.util.concurrent.Future;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.RecordsToDelete;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * The applications of `run-link`. Each JSON line of the input is a request, whose `at` names a
 * cluster.
 */
public final class Migrating {
  private static final ObjectMapper JSON = new ObjectMapper();
  private static final Duration POLL = Duration.ofMillis(100);

  /** Those with an open transaction, by its id. */
  private final Map<String, KafkaProducer<String, String>> open = new HashMap<>();

  private long sent = 0;

  public static void main(String[] words) throws Exception {
    var program = new Migrating();
    var lines = new BufferedReader(new InputStreamReader(System.in));
    for (String line; (line = lines.readLine()) != null; ) {
      Map<String, Object> answer;
      try {
        answer = Map.of("result", program.answer(JSON.readTree(line)));
      } catch (Exception failure) {
        answer = Map.of("error", failure.toString());
      }
      System.out.println(JSON.writeValueAsString(answer));
    }
    System.exit(0);
  }

  private Object answer(JsonNode request) throws Exception {
    var config = new HashMap<String, Object>();
    config.put("bootstrap.servers", request.path("at").asText());
    request.path("config").properties().forEach(it -> config.put(it.getKey(), it.getValue().asText()));
    String topic = request.path("topic").asText();
    int count = request.path("count").asInt();
    switch (request.get("do").asText()) {
      case "produce":
        try (var producer = producer(config)) {
          send(producer, topic, count, request.path("keys").asInt(count));
        }
        return true;
      case "begin":
        var begun = producer(config);
        begun.initTransactions();
        begun.beginTransaction();
        send(begun, topic, count, count);
        open.put((String) config.get("transactional.id"), begun);
        return true;
      case "end":
        try (var ended = open.remove(request.get("id").asText())) {
          if (request.get("commit").asBoolean()) {
            ended.commitTransaction();
          } else {
            ended.abortTransaction();
          }
        }
        return true;
      case "consume":
        return consume(config, topic, count);
      case "read":
        return read(config, topic);
      case "delete":
        try (var admin = Admin.create(config)) {
          var before = RecordsToDelete.beforeOffset(count);
          admin.deleteRecords(Map.of(new TopicPartition(topic, 0), before)).all().get();
        }
        return true;
      case "committed":
        try (var admin = Admin.create(config)) {
          var offsets = new TreeMap<String, String>();
          admin
              .listConsumerGroupOffsets(request.get("group").asText())
              .partitionsToOffsetAndMetadata()
              .get()
              .forEach((key, it) -> offsets.put(key.toString(), it.offset() + " " + it.metadata()));
          return offsets;
        }
      default:
        throw new IllegalArgumentException(request.toString());
    }
  }

  private static KafkaProducer<String, String> producer(Map<String, Object> config) {
    return new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
  }

  private static KafkaConsumer<String, String> consumer(Map<String, Object> config) {
    config.put("enable.auto.commit", false);
    config.put("fetch.max.wait.ms", 50);
    config.putIfAbsent("auto.offset.reset", "earliest");
    return new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
  }

  /** Every seventh record is a tombstone. */
  private void send(KafkaProducer<String, String> producer, String topic, int count, int keys)
      throws Exception {
    var results = new ArrayList<Future<?>>();
    for (int index = 0; index < count; index++, sent++) {
      String value = sent % 7 == 0 ? null : ("value " + sent + " ").repeat(20);
      var record = new ProducerRecord<String, String>(topic, "key-" + sent % keys, value);
      record.headers().add("number", Long.toString(sent).getBytes());
      results.add(producer.send(record));
    }
    producer.flush();
    for (var result : results) {
      result.get();
    }
  }

  /** As a member of a group; commits, and returns the partitions and offsets of the records. */
  private static List<String> consume(Map<String, Object> config, String topic, int count) {
    var places = new ArrayList<String>();
    var next = new HashMap<TopicPartition, OffsetAndMetadata>();
    try (var consumer = consumer(config)) {
      consumer.subscribe(List.of(topic));
      while (places.size() < count) {
        for (var record : consumer.poll(POLL)) {
          if (places.size() < count) {
            places.add(record.partition() + " " + record.offset());
            var offset = new OffsetAndMetadata(record.offset() + 1, record.leaderEpoch(), "note");
            next.put(new TopicPartition(topic, record.partition()), offset);
          }
        }
      }
      consumer.commitSync(next);
    }
    return places;
  }

  /** Each partition's first and last offset, and all its records. */
  private static Map<Integer, Object> read(Map<String, Object> config, String topic) {
    try (var consumer = consumer(config)) {
      var keys =
          consumer.partitionsFor(topic).stream()
              .map(it -> new TopicPartition(topic, it.partition()))
              .toList();
      consumer.assign(keys);
      var starts = consumer.beginningOffsets(keys);
      var ends = consumer.endOffsets(keys);
      var records = new HashMap<Integer, List<Object>>();
      keys.forEach(it -> records.put(it.partition(), new ArrayList<>()));
      while (keys.stream().anyMatch(it -> consumer.position(it) < ends.get(it))) {
        consumer.poll(POLL).forEach(it -> records.get(it.partition()).add(fields(it)));
      }
      var partitions = new TreeMap<Integer, Object>();
      for (var key : keys) {
        var found = records.get(key.partition());
        partitions.put(
            key.partition(), Map.of("start", starts.get(key), "end", ends.get(key), "records", found));
      }
      return partitions;
    }
  }

  private static List<Object> fields(ConsumerRecord<String, String> record) {
    String value = record.value();
    return Arrays.asList(
        record.offset(),
        record.key(),
        value == null || value.length() < 20 ? value : Objects.hashCode(value),
        record.timestampType() + " " + record.timestamp(),
        Arrays.toString(record.headers().toArray()));
  }
}
