import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import io.apicurio.registry.rules.compatibility.protobuf.ProtobufCompatibilityCheckerLibrary;
import io.apicurio.registry.utils.protobuf.schema.ProtobufFile;
import java.io.File;
import org.apache.avro.NameValidator;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;

/** Writes the verdicts of Apache Avro, or of Apicurio for Protobuf, on the pairs in the file SCHEMA_PAIRS. */
public class Judge {
    public static void main(String[] args) throws Exception {
        String path = System.getenv("SCHEMA_PAIRS");
        ObjectMapper mapper = new ObjectMapper();
        ArrayNode verdicts = mapper.createArrayNode();
        for (JsonNode pair : mapper.readTree(new File(path))) {
            ObjectNode verdict = verdicts.addObject();
            String writer = pair.get("old").asText(), reader = pair.get("new").asText();
            try {
                if (pair.get("format").asText().equals("AVRO")) avro(writer, reader, verdict);
                else protobuf(writer, reader, verdict);
            } catch (RuntimeException e) {
                verdict.put("exception", e.toString());
            }
        }
        mapper.writeValue(new File(path + ".verdicts"), verdicts);
    }

    static void avro(String writerText, String readerText, ObjectNode verdict) {
        ArrayNode errors = verdict.putArray("errors");
        Schema writer = parse(writerText, errors), reader = parse(readerText, errors);
        if (writer == null || reader == null) return;
        verdict.put("printed", reader.toString());
        var result = SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getResult();
        ArrayNode findings = verdict.putArray("findings");
        result.getIncompatibilities().forEach(found -> findings.add(found.getType() + " " + found.getLocation()));
    }

    static Schema parse(String text, ArrayNode errors) {
        try {
            Schema schema = new Schema.Parser(NameValidator.STRICT_VALIDATOR).setValidateDefaults(true).parse(text);
            errors.addNull();
            return schema;
        } catch (RuntimeException | StackOverflowError e) {
            errors.add(e.toString());
            return null;
        }
    }

    static void protobuf(String writer, String reader, ObjectNode verdict) {
        var found = new ProtobufCompatibilityCheckerLibrary(new ProtobufFile(writer), new ProtobufFile(reader)).findDifferences();
        ArrayNode findings = verdict.putArray("findings");
        found.forEach(difference -> findings.add(difference.getMessage()));
    }
}
