import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.OutputStreamWriter;
import java.io.PrintWriter;
import java.util.List;
import java.util.TreeSet;
import org.apache.avro.AvroRuntimeException;
import org.apache.avro.NameValidator;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;

/**
 * Says what Java's Avro makes of pairs of schemas. Columns are separated by tabs.
 *
 * <p>An input line has a referenced schema, an old schema and a new one. It gets three lines. The first two are for the old
 * and the new schema: "refused", or the text, the text with the reference inlined, whether the defaults are valid, and whether
 * the text parses to itself. The third has the rules broken backward and forward, each a sorted list or "throws".
 */
public class Oracle {
  record Parsed(Schema schema, Schema referenced) {
    @SuppressWarnings("deprecation")
    String text() {
      return schema.toString(List.of(referenced), false);
    }
  }

  public static void main(String[] arguments) throws Exception {
    var input = new BufferedReader(new InputStreamReader(System.in, UTF_8));
    try (var output = new PrintWriter(new OutputStreamWriter(System.out, UTF_8))) {
      for (String line; (line = input.readLine()) != null; ) {
        String[] texts = line.split("\t");
        Parsed before = parseOrNull(texts[0], texts[1]);
        Parsed after = parseOrNull(texts[0], texts[2]);
        output.println(describe(before, texts[0], texts[1]));
        output.println(describe(after, texts[0], texts[2]));
        output.println(before == null || after == null ? "refused" : rules(after, before) + "\t" + rules(before, after));
      }
    }
  }

  static Parsed parse(String reference, String text, boolean checksDefaults) {
    var parser = new Schema.Parser(NameValidator.STRICT_VALIDATOR).setValidateDefaults(checksDefaults);
    Schema referenced = parser.parse(reference);
    return new Parsed(parser.parse(text), referenced);
  }

  static Parsed parseOrNull(String reference, String text) {
    try {
      return parse(reference, text, false);
    } catch (RuntimeException refusal) {
      return null;
    }
  }

  /** Java gives up on a default that leads into a recursive record which it has not finished. */
  static String hasValidDefaults(String reference, String text) {
    try {
      parse(reference, text, true);
      return "true";
    } catch (AvroRuntimeException refusal) {
      return refusal.getMessage().contains("fields not set yet") ? "unknown" : "false";
    }
  }

  static String describe(Parsed parsed, String reference, String text) {
    if (parsed == null) {
      return "refused";
    }
    Parsed again = parseOrNull(reference, parsed.text());
    boolean isStable = again != null && again.text().equals(parsed.text());
    return parsed.text() + "\t" + parsed.schema + "\t" + hasValidDefaults(reference, text) + "\t" + isStable;
  }

  static String rules(Parsed reader, Parsed writer) {
    try {
      var rules = new TreeSet<String>();
      var result = SchemaCompatibility.checkReaderWriterCompatibility(reader.schema, writer.schema).getResult();
      result.getIncompatibilities().forEach(it -> rules.add(it.getType().name()));
      return String.join(",", rules);
    } catch (AvroRuntimeException ambiguousAlias) {
      return "throws";
    }
  }
}
