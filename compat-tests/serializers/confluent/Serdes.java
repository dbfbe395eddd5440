import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.protobuf.DescriptorProtos;
import com.google.protobuf.DescriptorProtos.FileDescriptorProto;
import com.google.protobuf.Descriptors.Descriptor;
import com.google.protobuf.Descriptors.FileDescriptor;
import com.google.protobuf.DynamicMessage;
import com.google.protobuf.ExtensionRegistry;
import com.google.protobuf.Message;
import io.confluent.kafka.schemaregistry.protobuf.ProtobufSchema;
import io.confluent.kafka.serializers.protobuf.KafkaProtobufDeserializer;
import io.confluent.kafka.serializers.protobuf.KafkaProtobufSerializer;
import java.util.Arrays;
import java.util.Base64;
import java.util.Map;
import java.util.Scanner;

/** Runs Confluent's Protobuf library. A line of input has a job's words in base64, and gets one such word as its answer. */
public class Serdes {
    static final KafkaProtobufSerializer<Message> WRITER = new KafkaProtobufSerializer<>();
    static final KafkaProtobufDeserializer<Message> READER = new KafkaProtobufDeserializer<>();

    public static void main(String[] args) throws Exception {
        WRITER.configure(Map.of("schema.registry.url", args[0]), false);
        READER.configure(Map.of("schema.registry.url", args[0]), false);
        for (Scanner input = new Scanner(System.in); input.hasNextLine(); ) {
            byte[][] words = Arrays.stream(input.nextLine().split(" ")).map(Base64.getDecoder()::decode).toArray(byte[][]::new);
            System.out.println(Base64.getEncoder().encodeToString(answer(words)));
        }
    }

    static byte[] answer(byte[][] words) throws Exception {
        return switch (text(words[0])) {
            case "print-text" -> new ProtobufSchema(text(words[1])).canonicalString().getBytes(UTF_8);
            case "print-descriptor" -> {
                Descriptor first = file(words[1], ExtensionRegistry.getEmptyRegistry()).getMessageTypes().get(0);
                yield new ProtobufSchema(first).canonicalString().getBytes(UTF_8);
            }
            case "write" -> WRITER.serialize(text(words[1]), DynamicMessage.parseFrom(type(words[2], text(words[3])), words[4]));
            case "read" -> {
                Message message = READER.deserialize(text(words[1]), words[2]);
                yield (message.getDescriptorForType().getFullName() + "\n" + message).getBytes(UTF_8);
            }
            default -> throw new IllegalArgumentException(text(words[0]));
        };
    }

    /** Returns a message's descriptor as a generated class has it, with its custom options. */
    static Descriptor type(byte[] encoded, String fullName) throws Exception {
        ExtensionRegistry options = ExtensionRegistry.newInstance();
        for (var option : file(encoded, options).getExtensions()) {
            options.add(option, DynamicMessage.getDefaultInstance(option.getMessageType()));
        }
        String[] names = fullName.split("\\.");
        Descriptor type = file(encoded, options).findMessageTypeByName(names[1]);
        for (int at = 2; at < names.length; at++) type = type.findNestedTypeByName(names[at]);
        return type;
    }

    static FileDescriptor file(byte[] encoded, ExtensionRegistry options) throws Exception {
        return FileDescriptor.buildFrom(FileDescriptorProto.parseFrom(encoded, options), new FileDescriptor[] {DescriptorProtos.getDescriptor()});
    }

    static String text(byte[] word) {
        return new String(word, UTF_8);
    }
}
