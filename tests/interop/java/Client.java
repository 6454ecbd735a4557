import com.fasterxml.jackson.core.type.TypeReference;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.GroupListing;
import org.apache.kafka.clients.admin.NewPartitions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.ConsumerGroupMetadata;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.consumer.SubscriptionPattern;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.RebalanceInProgressException;
import org.apache.kafka.common.header.Header;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Apache Kafka's own client. `scenario.py` above this folder says what is asked of it. */
public final class Client {
  private static final ObjectMapper JSON = new ObjectMapper();
  private static final PrintStream OUT = new PrintStream(System.out, true, StandardCharsets.UTF_8);

  private final String bootstrap;
  private final Admin admin;

  private Client(String bootstrap) {
    this.bootstrap = bootstrap;
    this.admin = Admin.create(Map.of("bootstrap.servers", bootstrap));
  }

  public static void main(String[] words) throws Exception {
    if (words.length == 1) {
      new Client(words[0]).answer();
    } else {
      consume(words[0], words[1], words[2], words[3]);
    }
  }

  private void answer() throws Exception {
    var in = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
    for (String line = in.readLine(); line != null; line = in.readLine()) {
      JsonNode request = JSON.readTree(line);
      String topic = request.path("topic").asText();
      String group = request.path("group").asText();
      int partitions = request.path("partitions").asInt();
      Map<String, Object> found =
          switch (request.get("do").asText()) {
            case "create" -> create(topic, partitions, request.get("config"));
            case "produce" -> produce(topic, request.get("records"));
            case "transact" -> transact(topic, group, request);
            case "list" -> list();
            case "describe" -> describe(topic, group, request.get("timestamp").asLong());
            case "alter" -> alter(topic, partitions, request.get("config"));
            case "rewind" -> rewind(topic, group);
            case "delete" -> delete(topic, group);
            default -> throw new IllegalArgumentException(line);
          };
      OUT.println(JSON.writeValueAsString(found));
    }
    admin.close();
  }

  private Map<String, Object> create(String topic, int partitions, JsonNode config)
      throws Exception {
    var wanted = new NewTopic(topic, partitions, (short) -1).configs(strings(config));
    admin.createTopics(List.of(wanted)).all().get();
    return Map.of();
  }

  private Map<String, Object> produce(String topic, JsonNode records) throws Exception {
    var producers = new HashMap<String, KafkaProducer<String, String>>();
    var sent = new ArrayList<Future<?>>();
    for (JsonNode record : records) {
      String codec = record.get("headers").get("codec").asText();
      if (!producers.containsKey(codec)) {
        producers.values().forEach(KafkaProducer::flush);
        Map<String, Object> config =
            Map.of("bootstrap.servers", bootstrap, "compression.type", codec);
        producers.put(
            codec, new KafkaProducer<>(config, new StringSerializer(), new StringSerializer()));
      }
      sent.add(producers.get(codec).send(toSend(topic, record)));
    }
    producers.values().forEach(KafkaProducer::close);
    for (Future<?> future : sent) {
      future.get();
    }
    return Map.of();
  }

  private static ProducerRecord<String, String> toSend(String topic, JsonNode record) {
    var wanted =
        new ProducerRecord<>(
            topic,
            record.get("partition").asInt(),
            record.get("timestamp").asLong(),
            record.get("key").textValue(),
            record.get("value").textValue());
    strings(record.get("headers"))
        .forEach(
            (name, value) -> wanted.headers().add(name, value.getBytes(StandardCharsets.UTF_8)));
    return wanted;
  }

  @SuppressWarnings("removal") // offsets of a group without a member have no other way
  private Map<String, Object> transact(String topic, String group, JsonNode request) {
    Map<String, Object> config =
        Map.of("bootstrap.servers", bootstrap, "transactional.id", request.get("id").asText());
    try (var producer =
        new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
      producer.initTransactions();
      producer.beginTransaction();
      request.get("records").forEach(record -> producer.send(toSend(topic, record)));
      var offsets = new HashMap<TopicPartition, OffsetAndMetadata>();
      strings(request.get("offsets"))
          .forEach(
              (partition, offset) ->
                  offsets.put(
                      new TopicPartition(topic, Integer.parseInt(partition)),
                      new OffsetAndMetadata(Long.parseLong(offset))));
      producer.sendOffsetsToTransaction(offsets, new ConsumerGroupMetadata(group));
      if (request.get("commit").asBoolean()) {
        producer.commitTransaction();
      } else {
        producer.flush(); // else they would never be sent
        producer.abortTransaction();
      }
    }
    return Map.of();
  }

  private Map<String, Object> list() throws Exception {
    List<String> groups =
        admin.listGroups().all().get().stream().map(GroupListing::groupId).toList();
    return Map.of("topics", admin.listTopics().names().get(), "groups", groups);
  }

  private Map<String, Object> describe(String topic, String group, long timestamp)
      throws Exception {
    int partitions = partitions(topic);
    var resource = new ConfigResource(ConfigResource.Type.TOPIC, topic);
    Map<String, String> config =
        admin.describeConfigs(List.of(resource)).all().get().get(resource).entries().stream()
            .filter(it -> it.source() == ConfigEntry.ConfigSource.DYNAMIC_TOPIC_CONFIG)
            .collect(Collectors.toMap(ConfigEntry::name, ConfigEntry::value));
    var description = admin.describeConsumerGroups(List.of(group)).all().get().get(group);
    var committed = new HashMap<Integer, Long>();
    admin
        .listConsumerGroupOffsets(group)
        .partitionsToOffsetAndMetadata()
        .get()
        .forEach((place, it) -> committed.put(place.partition(), it.offset()));
    return Map.of(
        "partitions", partitions,
        "config", config,
        "first", offsets(topic, partitions, OffsetSpec.earliest()),
        "last", offsets(topic, partitions, OffsetSpec.latest()),
        "at", offsets(topic, partitions, OffsetSpec.forTimestamp(timestamp)),
        "state", description.groupState().toString(),
        "members", description.members().size(),
        "committed", committed);
  }

  private int partitions(String topic) throws Exception {
    return admin
        .describeTopics(List.of(topic))
        .allTopicNames()
        .get()
        .get(topic)
        .partitions()
        .size();
  }

  private Map<Integer, Long> offsets(String topic, int partitions, OffsetSpec spec)
      throws Exception {
    Map<TopicPartition, OffsetSpec> wanted =
        places(topic, partitions).stream().collect(Collectors.toMap(it -> it, it -> spec));
    var found = new HashMap<Integer, Long>();
    admin
        .listOffsets(wanted)
        .all()
        .get()
        .forEach((place, it) -> found.put(place.partition(), it.offset()));
    return found;
  }

  private Map<String, Object> alter(String topic, int partitions, JsonNode config)
      throws Exception {
    admin.createPartitions(Map.of(topic, NewPartitions.increaseTo(partitions))).all().get();
    List<AlterConfigOp> changes =
        strings(config).entrySet().stream()
            .map(it -> new ConfigEntry(it.getKey(), it.getValue()))
            .map(it -> new AlterConfigOp(it, AlterConfigOp.OpType.SET))
            .toList();
    var resource = new ConfigResource(ConfigResource.Type.TOPIC, topic);
    admin.incrementalAlterConfigs(Map.of(resource, changes)).all().get();
    return Map.of();
  }

  private Map<String, Object> rewind(String topic, String group) throws Exception {
    Map<TopicPartition, OffsetAndMetadata> offsets =
        places(topic, partitions(topic)).stream()
            .collect(Collectors.toMap(it -> it, it -> new OffsetAndMetadata(0)));
    admin.alterConsumerGroupOffsets(group, offsets).all().get();
    return Map.of();
  }

  private Map<String, Object> delete(String topic, String group) throws Exception {
    admin.deleteConsumerGroups(List.of(group)).all().get();
    admin.deleteTopics(List.of(topic)).all().get();
    return Map.of();
  }

  private static void consume(String bootstrap, String topic, String group, String assignor)
      throws Exception {
    var config = new HashMap<String, Object>();
    config.put("bootstrap.servers", bootstrap);
    config.put("group.id", group);
    config.put("auto.offset.reset", "earliest");
    config.put("enable.auto.commit", false);
    config.put("isolation.level", "read_committed");
    if (assignor.equals("consumer")) {
      // KIP-848: the broker assigns, and says how often it wants to hear of members.
      config.put("group.protocol", "consumer");
    } else {
      config.put(
          "partition.assignment.strategy", "org.apache.kafka.clients.consumer." + assignor);
      config.put("heartbeat.interval.ms", 500);
    }
    var leaving = leaving();
    boolean uncommitted = false;
    try (var consumer =
        new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
      if (assignor.equals("consumer")) {
        consumer.subscribe(new SubscriptionPattern(topic));
      } else {
        consumer.subscribe(List.of(topic));
      }
      while (uncommitted || !leaving.get()) {
        for (var record : consumer.poll(Duration.ofMillis(200))) {
          say(record);
          uncommitted = true;
        }
        if (uncommitted) {
          uncommitted = !committed(consumer);
        }
      }
    }
  }

  /** A cooperative member reads on during a rebalance, when the group takes no commits. */
  private static boolean committed(KafkaConsumer<?, ?> consumer) {
    try {
      consumer.commitSync();
      return true;
    } catch (RebalanceInProgressException error) {
      return false;
    } catch (CommitFailedException error) {
      // KIP-848: the member's epoch went up while the commit was under way.
      if (error.getMessage().contains("stale member epoch")) {
        return false;
      }
      throw error;
    }
  }

  private static void say(ConsumerRecord<String, String> record) throws IOException {
    var headers = new HashMap<String, String>();
    for (Header header : record.headers()) {
      headers.put(header.key(), new String(header.value(), StandardCharsets.UTF_8));
    }
    var found = new HashMap<String, Object>();
    found.put("partition", record.partition());
    found.put("offset", record.offset());
    found.put("timestamp", record.timestamp());
    found.put("key", record.key());
    found.put("value", record.value());
    found.put("headers", headers);
    OUT.println(JSON.writeValueAsString(found));
  }

  /** True when the input has ended. */
  private static AtomicBoolean leaving() {
    var ended = new AtomicBoolean();
    var thread =
        new Thread(
            () -> {
              try {
                System.in.readAllBytes();
              } catch (IOException error) {
                error.printStackTrace();
              }
              ended.set(true);
            });
    thread.setDaemon(true);
    thread.start();
    return ended;
  }

  private static List<TopicPartition> places(String topic, int partitions) {
    return IntStream.range(0, partitions).mapToObj(it -> new TopicPartition(topic, it)).toList();
  }

  private static Map<String, String> strings(JsonNode object) {
    return JSON.convertValue(object, new TypeReference<>() {});
  }
}
