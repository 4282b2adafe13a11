import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HexFormat;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;

import org.apache.avro.Schema;
import org.apache.avro.generic.GenericData;
import org.apache.avro.generic.GenericDatumReader;
import org.apache.avro.generic.GenericDatumWriter;
import org.apache.avro.io.BinaryDecoder;
import org.apache.avro.io.DecoderFactory;
import org.apache.avro.io.Encoder;
import org.apache.avro.io.EncoderFactory;

/**
 * `AvroPayloads`: writes and reads random payloads with Apache Avro. The standard input is a JSON array of `[writer, reader]`,
 * which are the texts of schemas. The output has an array of payloads for each pair. Each payload has `hex` and `isCorrupt`,
 * and `error` if the reader fails on it. Otherwise `isExact` tells whether its value is written as the same bytes again.
 */
public final class AvroPayloads {

    /** The number of values for each pair. Each gives a plain payload, one with sizes of blocks, and two corrupt ones. */
    private static final int VALUES = 3;
    /** The nesting at which a value is abandoned. Some recursive types have no finite value. */
    private static final int MAX_DEPTH = 12;
    private static final List<String> TEXTS = List.of("", "abc", "\"\\\n\u0001", "\u00f6\u20ac\ud83d\ude00", "x".repeat(70));

    private final Random random = new Random(1);

    private AvroPayloads() {
    }

    public static void main(String[] args) throws IOException {
        ObjectMapper mapper = new ObjectMapper();
        ArrayNode answers = mapper.createArrayNode();
        AvroPayloads maker = new AvroPayloads();
        for (JsonNode pair : mapper.readTree(System.in)) {
            Schema writer = new Schema.Parser().parse(pair.get(0).asText());
            Schema reader = new Schema.Parser().parse(pair.get(1).asText());
            ArrayNode payloads = answers.addArray();
            for (int count = 0; count < VALUES; count++)
                maker.addPayloads(writer, reader, payloads);
        }
        System.out.write(mapper.writeValueAsBytes(answers));
        System.out.flush();
    }

    private void addPayloads(Schema writer, Schema reader, ArrayNode payloads) throws IOException {
        Object value;
        try {
            value = value(writer, 0);
        } catch (NoValue none) {
            return;
        }
        byte[] plain = write(writer, value, false);
        byte[] blocked = write(writer, value, true);
        for (byte[] payload : List.of(plain, blocked)) {
            judge(writer, reader, payload, payloads.addObject().put("isCorrupt", false));
            judge(writer, reader, corrupted(payload), payloads.addObject().put("isCorrupt", true));
        }
    }

    private static byte[] write(Schema schema, Object value, boolean hasSizes) throws IOException {
        ByteArrayOutputStream bytes = new ByteArrayOutputStream();
        EncoderFactory factory = new EncoderFactory().configureBlockSize(64);
        Encoder encoder = hasSizes ? factory.blockingBinaryEncoder(bytes, null) : factory.binaryEncoder(bytes, null);
        new GenericDatumWriter<>(schema).write(value, encoder);
        encoder.flush();
        return bytes.toByteArray();
    }

    private static void judge(Schema writer, Schema reader, byte[] payload, ObjectNode answer) {
        answer.put("hex", HexFormat.of().formatHex(payload));
        try {
            BinaryDecoder decoder = DecoderFactory.get().binaryDecoder(payload, null);
            Object value = new GenericDatumReader<>(writer, reader).read(null, decoder);
            if (!decoder.isEnd())
                throw new IOException("The payload has bytes after its value");
            // The copy has Java's own strings, so it has lost all bytes that are no UTF-8.
            answer.put("isExact", writer.equals(reader) && Arrays.equals(payload, write(reader, withStrings(value), false)));
        } catch (IOException | RuntimeException | StackOverflowError refusal) {
            answer.put("error", refusal.toString());
        }
    }

    private static Object withStrings(Object value) {
        if (value instanceof GenericData.Record record) {
            for (Schema.Field field : record.getSchema().getFields())
                record.put(field.pos(), withStrings(record.get(field.pos())));
        } else if (value instanceof List<?> items) {
            return items.stream().map(AvroPayloads::withStrings).toList();
        } else if (value instanceof Map<?, ?> entries) {
            Map<String, Object> copy = new LinkedHashMap<>();
            entries.forEach((key, item) -> copy.put(key.toString(), withStrings(item)));
            return copy;
        }
        return value instanceof CharSequence text ? text.toString() : value;
    }

    /** Returns a copy with one byte changed, removed from the end, or added to the end. */
    private byte[] corrupted(byte[] payload) {
        byte[] copy = Arrays.copyOf(payload, Math.max(1, payload.length + List.of(-1, 0, 0, 0, 1).get(random.nextInt(5))));
        if (copy.length == payload.length)
            copy[random.nextInt(copy.length)] ^= (byte) (1 << random.nextInt(8));
        return copy;
    }

    private Object value(Schema schema, int depth) {
        if (depth > MAX_DEPTH)
            throw new NoValue();
        return switch (schema.getType()) {
            case NULL -> null;
            case BOOLEAN -> random.nextBoolean();
            case INT -> random.nextInt() >> random.nextInt(32);
            case LONG -> random.nextLong() >> random.nextInt(64);
            case FLOAT -> Float.intBitsToFloat(random.nextInt());
            case DOUBLE -> Double.longBitsToDouble(random.nextLong());
            case BYTES -> ByteBuffer.wrap(bytes(random.nextInt(5)));
            case STRING -> pick(TEXTS);
            case FIXED -> new GenericData.Fixed(schema, bytes(schema.getFixedSize()));
            case ENUM -> new GenericData.EnumSymbol(schema, pick(schema.getEnumSymbols()));
            case UNION -> value(pick(schema.getTypes()), depth);
            case ARRAY -> {
                List<Object> items = new ArrayList<>();
                for (int left = random.nextInt(4); left > 0; left--)
                    items.add(value(schema.getElementType(), depth + 1));
                yield items;
            }
            case MAP -> {
                Map<String, Object> entries = new LinkedHashMap<>();
                for (int left = random.nextInt(4); left > 0; left--)
                    entries.put(pick(TEXTS), value(schema.getValueType(), depth + 1));
                yield entries;
            }
            case RECORD -> {
                GenericData.Record record = new GenericData.Record(schema);
                for (Schema.Field field : schema.getFields())
                    record.put(field.pos(), value(field.schema(), depth + 1));
                yield record;
            }
        };
    }

    private <T> T pick(List<T> choices) {
        if (choices.isEmpty())
            throw new NoValue();
        return choices.get(random.nextInt(choices.size()));
    }

    private byte[] bytes(int count) {
        byte[] bytes = new byte[count];
        random.nextBytes(bytes);
        return bytes;
    }

    /** The type has no value, or the random one is too deep. */
    private static final class NoValue extends RuntimeException {
        private static final long serialVersionUID = 1;
    }
}
