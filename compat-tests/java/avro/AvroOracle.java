import java.io.IOException;
import java.util.ArrayList;
import java.util.List;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;

import org.apache.avro.AvroRuntimeException;
import org.apache.avro.NameValidator;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;

/**
 * `AvroOracle`: checks pairs of schemas with Apache Avro. The standard input is a JSON array of `{"references", "texts"}`.
 * The output has an array of two objects for each pair. Each has `error`, or `stored` and `resolved`.
 * If both schemas are valid, `reads` tells whether that schema can read the data of the other.
 */
public final class AvroOracle {

    private AvroOracle() {
    }

    public static void main(String[] args) throws IOException {
        ObjectMapper mapper = new ObjectMapper();
        ArrayNode answers = mapper.createArrayNode();
        for (JsonNode pair : mapper.readTree(System.in)) {
            ArrayNode answer = answers.addArray();
            Schema first = judge(pair.get("texts").get(0).asText(), pair.get("references"), answer.addObject());
            Schema second = judge(pair.get("texts").get(1).asText(), pair.get("references"), answer.addObject());
            if (first != null && second != null) {
                ((ObjectNode) answer.get(0)).put("reads", reads(first, second));
                ((ObjectNode) answer.get(1)).put("reads", reads(second, first));
            }
        }
        System.out.write(mapper.writeValueAsBytes(answers));
        System.out.flush();
    }

    /** Returns the schema, or null if it is invalid. A schema whose printed text means another one counts as invalid. */
    @SuppressWarnings("deprecation")
    private static Schema judge(String text, JsonNode references, ObjectNode answer) {
        try {
            List<Schema> referenced = new ArrayList<>();
            Schema schema = parser(references, referenced).parse(text);
            String stored = schema.toString(referenced, false);
            Schema again = parser(references, new ArrayList<>()).parse(stored);
            if (!again.equals(schema))
                throw new AvroRuntimeException("The printed text means another schema: " + stored);
            // A registry keeps only the stored text, and resolves that.
            answer.put("stored", stored).put("resolved", again.toString());
            return schema;
        } catch (RuntimeException refusal) {
            answer.put("error", refusal.toString());
            return null;
        }
    }

    private static Schema.Parser parser(JsonNode references, List<Schema> referenced) {
        Schema.Parser parser = new Schema.Parser(NameValidator.STRICT_VALIDATOR);
        for (JsonNode reference : references)
            referenced.add(parser.parse(reference.asText()));
        return parser;
    }

    /** Avro throws if a field and its aliases match several fields of the writer. */
    private static boolean reads(Schema reader, Schema writer) {
        try {
            return SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getResult().getIncompatibilities().isEmpty();
        } catch (AvroRuntimeException ambiguous) {
            return false;
        }
    }
}
