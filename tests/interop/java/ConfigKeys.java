import java.util.TreeMap;
import org.apache.kafka.common.config.ConfigDef;

/** Prints the keys that Kafka defines for brokers, topics and groups. */
public class ConfigKeys {
    public static void main(String[] arguments) throws Exception {
        System.out.println("# Written by tests/interop/config-keys.");
        print("broker", kafka.server.KafkaConfig.configDef());
        print("topic", field("org.apache.kafka.storage.internals.log.LogConfig", "CONFIG"));
        print("group", field("org.apache.kafka.coordinator.group.GroupConfig", "CONFIG_DEF"));
    }

    static ConfigDef field(String owner, String name) throws Exception {
        var field = Class.forName(owner).getDeclaredField(name);
        field.setAccessible(true);
        return (ConfigDef) field.get(null);
    }

    static void print(String resource, ConfigDef definition) {
        for (var key : new TreeMap<>(definition.configKeys()).values()) {
            var value = key.hasDefault() ? ConfigDef.convertToString(key.defaultValue, key.type) : null;
            var visibility = key.internalConfig ? "internal" : "public";
            var shown = value == null ? "null" : '"' + value + '"';
            // Its order varies between runs.
            if (key.name.equals("listener.security.protocol.map")) shown = "null";
            System.out.println(String.join("\t", resource, key.name, key.type.name(), visibility, shown));
        }
    }
}
