import java.nio.charset.StandardCharsets;
import java.util.Base64;
import java.util.Scanner;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;

/**
 * Answers each line of a command and base64 texts with a line. "parse" takes references and then a schema, and prints
 * the schema with its references inlined, or "!" and an error. "reads" takes a reader and a writer.
 */
public class AvroOracle {
    public static void main(String[] arguments) {
        for (Scanner lines = new Scanner(System.in); lines.hasNextLine(); ) {
            String answer;
            try {
                answer = answer(lines.nextLine().split(" ", -1));
            } catch (RuntimeException error) {
                answer = "!" + error;
            }
            System.out.println(Base64.getEncoder().encodeToString(answer.getBytes(StandardCharsets.UTF_8)));
        }
    }

    private static String answer(String[] words) {
        if (words[0].equals("reads")) {
            Schema reader = parse(new Schema.Parser(), words[1]), writer = parse(new Schema.Parser(), words[2]);
            return SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getType().name();
        }
        Schema.Parser parser = new Schema.Parser();
        Schema schema = null;
        for (int index = 1; index < words.length; index++) {
            schema = parse(parser, words[index]);
        }
        return schema.toString();
    }

    private static Schema parse(Schema.Parser parser, String base64) {
        return parser.parse(new String(Base64.getDecoder().decode(base64), StandardCharsets.UTF_8));
    }
}
