import org.apache.spark.sql.SparkSession;
import org.apache.spark.sql.streaming.Trigger;

/** Copies what is new in `in` to `out`, in micro-batches. Arguments: bootstrap servers, the checkpoint directory. */
public class SparkCopy {
    public static void main(String[] arguments) throws Exception {
        var spark = SparkSession.builder()
                .master("local[2]")
                .config("spark.ui.enabled", false)
                .config("spark.driver.host", "127.0.0.1")
                .getOrCreate();
        spark.readStream()
                .format("kafka")
                .option("kafka.bootstrap.servers", arguments[0])
                .option("subscribe", "in")
                .option("startingOffsets", "earliest")
                .option("maxOffsetsPerTrigger", 2000)
                .load()
                .select("value")
                .writeStream()
                .format("kafka")
                .option("kafka.bootstrap.servers", arguments[0])
                .option("topic", "out")
                .option("checkpointLocation", arguments[1])
                .trigger(Trigger.AvailableNow())
                .start()
                .awaitTermination();
        spark.stop();
    }
}
