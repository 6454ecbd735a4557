import com.fasterxml.jackson.core.type.TypeReference;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.ByteArrayOutputStream;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.lang.reflect.InvocationTargetException;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.Future;
import java.util.concurrent.TimeoutException;
import java.util.function.Predicate;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.Metric;
import org.apache.kafka.common.MetricName;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.common.utils.internals.Exit;

/** Apache Kafka's client and tools on secured listeners. See `secured/programs.py`. */
public final class Secured {
  private static final ObjectMapper JSON = new ObjectMapper();
  private static final ByteArrayOutputStream TOOL_OUTPUT = new ByteArrayOutputStream();
  private static final long PATIENCE_NS = Duration.ofSeconds(60).toNanos();
  private static final List<String> METRICS =
      List.of(
          "produce-throttle-time-max",
          "fetch-throttle-time-max",
          "successful-reauthentication-total",
          "failed-reauthentication-total");

  private static Integer exitCode;

  private final JsonNode request;
  private final String topic;
  private final Map<String, Object> settings;
  private final Map<String, Object> answer = new HashMap<>();

  private Secured(JsonNode request) {
    this.request = request;
    topic = request.path("topic").asText();
    settings = JSON.convertValue(request.get("login"), new TypeReference<>() {});
    settings.put("client.id", request.path("client").asText("java"));
    if (settings.get("sasl.oauthbearer.token.endpoint.url") instanceof String url) {
      System.setProperty("org.apache.kafka.sasl.oauthbearer.allowed.urls", url);
    }
  }

  public static void main(String[] words) throws Exception {
    var out = System.out;
    System.setOut(new PrintStream(TOOL_OUTPUT, true, StandardCharsets.UTF_8));
    Exit.setExitProcedure(
        (code, message) -> {
          exitCode = exitCode == null ? code : exitCode;
          throw new IllegalStateException("exit");
        });
    var in = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
    for (String line = in.readLine(); line != null; line = in.readLine()) {
      out.println(JSON.writeValueAsString(new Secured(JSON.readTree(line)).answer()));
    }
  }

  private Map<String, Object> answer() {
    int count = request.path("count").asInt();
    try {
      switch (request.get("do").asText()) {
        case "log_in" -> logIn();
        case "create" -> create();
        case "exchange" -> exchange();
        case "produce" -> produce(Collections.nCopies(count, "x".repeat(number("bytes"))));
        case "consume" -> consume(read -> read.size() >= count);
        case "transact" -> transact();
        case "tool" -> tool();
        default -> throw new IllegalArgumentException(request.toString());
      }
      return answer;
    } catch (Exception error) {
      var causes = new ArrayList<String>();
      for (Throwable it = error; it != null; it = it.getCause()) {
        causes.add(it.toString());
      }
      return Map.of("error", String.join("; ", causes));
    }
  }

  private int number(String field) {
    return request.path(field).asInt();
  }

  private List<String> strings(String field) {
    return JSON.convertValue(request.get(field), new TypeReference<>() {});
  }

  /** A producer would retry for minutes if only its second connection were refused. */
  private void logIn() throws Exception {
    try (var admin = Admin.create(settings)) {
      admin.describeCluster().nodes().get();
    }
  }

  private void create() throws Exception {
    try (var admin = Admin.create(settings)) {
      long started = System.nanoTime();
      while (admin.describeCluster().nodes().get().size() < number("nodes")) {
        checkPatience(started, "all nodes");
        Thread.sleep(100);
      }
      var topics =
          strings("topics").stream().map(it -> new NewTopic(it, Optional.of(1), Optional.empty()));
      admin.createTopics(topics.toList()).all().get();
    }
  }

  private void exchange() throws Exception {
    var values = strings("values");
    produce(values);
    answer.put("values", consume(read -> read.contains(values.get(values.size() - 1))));
  }

  private void produce(List<String> values) throws Exception {
    if (request.get("do").asText().equals("produce")) {
      // Without a producer id a denial names the topic, and with one request in flight each
      // throttle is waited for.
      settings.put("enable.idempotence", false);
      settings.put("max.in.flight.requests.per.connection", 1);
    }
    try (var producer = producer()) {
      producer.partitionsFor(topic);
      long started = System.nanoTime();
      var sent = new ArrayList<Future<?>>();
      for (String value : values) {
        sent.add(producer.send(new ProducerRecord<>(topic, value)));
        Thread.sleep(number("pause_ms"));
      }
      for (var it : sent) {
        it.get();
      }
      report(started, producer.metrics());
    }
  }

  private List<String> consume(Predicate<List<String>> isDone) throws Exception {
    settings.put("group.id", request.get("group").asText());
    settings.put("auto.offset.reset", "earliest");
    settings.put("fetch.max.wait.ms", 50);
    settings.put("max.partition.fetch.bytes", 16384);
    var text = new StringDeserializer();
    try (var consumer = new KafkaConsumer<>(settings, text, text)) {
      consumer.subscribe(List.of(topic));
      var read = new ArrayList<String>();
      long started = System.nanoTime();
      while (!isDone.test(read)) {
        checkPatience(started, "records");
        consumer.poll(Duration.ofMillis(50)).forEach(it -> read.add(it.value()));
      }
      consumer.commitSync();
      report(started, consumer.metrics());
      return read;
    }
  }

  private void transact() throws Exception {
    settings.put("transactional.id", request.get("id").asText());
    try (var producer = producer()) {
      producer.initTransactions();
      producer.beginTransaction();
      producer.send(new ProducerRecord<>(topic, "in a transaction")).get();
      producer.commitTransaction();
    }
  }

  private void tool() throws Exception {
    TOOL_OUTPUT.reset();
    exitCode = null;
    var main = Class.forName(request.get("name").asText()).getMethod("main", String[].class);
    try {
      main.invoke(null, (Object) strings("words").toArray(String[]::new));
    } catch (InvocationTargetException error) {
      if (exitCode == null) {
        throw error;
      }
    }
    answer.put("code", exitCode == null ? 0 : exitCode);
    answer.put("output", TOOL_OUTPUT.toString(StandardCharsets.UTF_8));
  }

  private KafkaProducer<String, String> producer() {
    return new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
  }

  /** Adds the metrics to those of the request's earlier clients. */
  private void report(long started, Map<MetricName, ? extends Metric> metrics) {
    answer.put("seconds", (System.nanoTime() - started) / 1e9);
    metrics.forEach(
        (name, metric) -> {
          if (METRICS.contains(name.name())) {
            double value = (Double) metric.metricValue();
            double before = (Double) answer.getOrDefault(name.name(), 0.0);
            answer.put(name.name(), before + (Double.isNaN(value) ? 0 : value));
          }
        });
  }

  private static void checkPatience(long started, String what) throws TimeoutException {
    if (System.nanoTime() - started > PATIENCE_NS) {
      throw new TimeoutException("waited in vain for " + what);
    }
  }
}
