import java.io.BufferedReader;
import java.io.FileReader;
import java.io.InputStreamReader;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Properties;
import java.util.Random;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLongArray;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.Metric;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.WakeupException;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Keyed producers at a fixed rate and consumers at the tail, with the client's defaults. The optional argument is a
 * file of client properties. Each line of input gets one line in answer, and any failure ends the process.
 *
 * <pre>
 * open BOOTSTRAP TOPIC PARTITIONS CLIENTS RATE IS_SPREAD   see Shape in java_clients.py
 * send SECONDS [LAG_SECONDS_MAX]                           answers with JSON once each record sent has arrived;
 *                                                          stops sending if the consumers are further behind schedule
 * close
 * </pre>
 */
public final class Application {
    private static final int RECORD_BYTES = 1024;
    private static final int STALL_SECONDS_MAX = 30;
    /** Waking for each record would take much of the core that the clients share. */
    private static final long PAUSE_NANOS = 500_000;

    private final String topic;
    private final int rate;
    private final Integer onlyPartition;
    private final List<KafkaProducer<byte[], byte[]>> producers = new ArrayList<>();
    private final List<KafkaConsumer<byte[], byte[]>> consumers = new ArrayList<>();
    private final List<Thread> readers = new ArrayList<>();
    private final List<Metric> fetchCounters = new ArrayList<>();
    private final long opened = System.nanoTime();
    private volatile Arrivals arrivals;

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error));
        var settings = new Properties();
        if (arguments.length > 0) {
            try (var file = new FileReader(arguments[0])) {
                settings.load(file);
            }
        }
        var input = new BufferedReader(new InputStreamReader(System.in));
        Application application = null;
        for (String line; (line = input.readLine()) != null; ) {
            var words = line.split(" ");
            var answer = "done";
            switch (words[0]) {
                case "open" -> application = new Application(settings, words);
                case "send" -> answer = application.send(Double.parseDouble(words[1]),
                    words.length > 2 ? Double.parseDouble(words[2]) : Double.POSITIVE_INFINITY);
                case "close" -> application.close();
                default -> throw new IllegalArgumentException(line);
            }
            System.out.println(answer);
        }
        System.exit(0);
    }

    private Application(Properties settings, String[] words) {
        settings.put("bootstrap.servers", words[1]);
        topic = words[2];
        int partitions = Integer.parseInt(words[3]);
        int clients = Integer.parseInt(words[4]);
        rate = Integer.parseInt(words[5]);
        onlyPartition = Boolean.parseBoolean(words[6]) ? null : 0;
        // So that the garbage of one system's run does not pause the next one's.
        System.gc();
        for (int client = 0; client < clients; client++) {
            // As the range assignor divides them.
            startConsumer(settings, partitions * client / clients, partitions * (client + 1) / clients);
            producers.add(new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer()));
        }
        producers.forEach(producer -> producer.partitionsFor(topic));
    }

    private void startConsumer(Properties settings, int first, int end) {
        var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        var assigned = IntStream.range(first, end).mapToObj(index -> new TopicPartition(topic, index)).toList();
        consumer.assign(assigned);
        // Finds the ends before anything is sent.
        assigned.forEach(consumer::position);
        consumer.metrics().forEach((name, metric) -> {
            if (name.name().equals("fetch-total")) fetchCounters.add(metric);
        });
        var reader = new Thread(() -> {
            try {
                while (true) consumer.poll(Duration.ofSeconds(1)).forEach(record -> receive(record.value()));
            } catch (WakeupException closing) {
                consumer.close();
            }
        });
        consumers.add(consumer);
        readers.add(reader);
        reader.start();
    }

    private void receive(byte[] value) {
        var fields = ByteBuffer.wrap(value);
        int number = fields.getInt();
        long due = fields.getLong();
        // A broker may still append what a failed process had sent.
        if (due >= opened) arrivals.add(number, due);
    }

    private String send(double seconds, double lagSecondsMax) throws InterruptedException {
        int planned = (int) Math.ceil(rate * seconds);
        var filler = new byte[RECORD_BYTES];
        // A virtual disk may skip zeros.
        new Random(0).nextBytes(filler);
        arrivals = new Arrivals(new AtomicLongArray(planned), new CountDownLatch(planned));
        double fetchesBefore = fetches();
        long started = System.nanoTime();
        int number = 0;
        for (; number < planned; number++) {
            double lagSeconds = (System.nanoTime() - started) / 1e9 - (double) arrivals.count() / rate;
            if (number > 0 && lagSeconds > lagSecondsMax) break;
            long due = started + number * 1_000_000_000L / rate;
            while (System.nanoTime() < due) LockSupport.parkNanos(PAUSE_NANOS);
            var key = ByteBuffer.allocate(Integer.BYTES).putInt(number).array();
            var value = ByteBuffer.wrap(filler.clone()).putInt(number).putLong(due).array();
            var record = new ProducerRecord<>(topic, onlyPartition, key, value);
            producers.get(number % producers.size()).send(record, (metadata, error) -> {
                if (error != null) fail(error);
            });
        }
        int records = number;
        arrivals.await(records);
        double took = (System.nanoTime() - started) / 1e9;
        var sorted = IntStream.range(0, records).mapToLong(arrivals.latencyNanos()::get).sorted().toArray();
        return String.format(Locale.ROOT,
            "{\"records\": %d, \"is_cut_short\": %b, \"seconds\": %f, \"fetches\": %.0f, "
                + "\"latency_ms\": {\"p50\": %f, \"p99\": %f}}",
            records, records < planned, took, fetches() - fetchesBefore,
            sorted[records / 2] / 1e6, sorted[(int) (records * 0.99)] / 1e6);
    }

    private double fetches() {
        return fetchCounters.stream().mapToDouble(metric -> (Double) metric.metricValue()).sum();
    }

    private void close() throws InterruptedException {
        consumers.forEach(KafkaConsumer::wakeup);
        producers.forEach(KafkaProducer::close);
        for (var reader : readers) reader.join();
    }

    private static void fail(Throwable error) {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
    }

    /** The records of one `send`. A latency runs from the scheduled send, and is 0 until the record arrives. */
    private record Arrivals(AtomicLongArray latencyNanos, CountDownLatch missing) {
        void add(int number, long due) {
            if (!latencyNanos.compareAndSet(number, 0, System.nanoTime() - due)) {
                throw new IllegalStateException("record " + number + " was consumed twice");
            }
            missing.countDown();
        }

        long count() {
            return latencyNanos.length() - missing.getCount();
        }

        void await(int sent) throws InterruptedException {
            for (int unsent = sent; unsent < latencyNanos.length(); unsent++) missing.countDown();
            long before = missing.getCount();
            while (!missing.await(STALL_SECONDS_MAX, TimeUnit.SECONDS)) {
                if (missing.getCount() == before) {
                    throw new IllegalStateException(before + " of " + sent + " records were not consumed");
                }
                before = missing.getCount();
            }
        }
    }
}
