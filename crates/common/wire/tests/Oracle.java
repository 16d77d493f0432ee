import java.nio.ByteBuffer;
import java.util.HexFormat;
import org.apache.kafka.common.message.ApiMessageType;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.protocol.ByteBufferAccessor;
import org.apache.kafka.common.protocol.MessageUtil;

/**
 * Runs Apache Kafka's codecs for versions.rs. Each input line is "KEY VERSION IS_RESPONSE HEX". Its output line has the
 * header version, the message decoded and encoded again, and the message encoded in the newest version.
 */
public class Oracle {
    public static void main(String[] arguments) throws Exception {
        for (var line : new String(System.in.readAllBytes()).split("\n")) {
            var words = line.split(" ", -1);
            var api = ApiMessageType.fromApiKey(Short.parseShort(words[0]));
            short version = Short.parseShort(words[1]);
            boolean isResponse = Boolean.parseBoolean(words[2]);
            var message = isResponse ? api.newResponse() : api.newRequest();
            message.read(new ByteBufferAccessor(ByteBuffer.wrap(HexFormat.of().parseHex(words[3]))), version);
            int header = isResponse ? api.responseHeaderVersion(version) : api.requestHeaderVersion(version);
            var newest = encode(message, api.highestSupportedVersion(false));
            System.out.println(header + " " + encode(message, version) + " " + newest);
        }
    }

    static String encode(ApiMessage message, short version) {
        try {
            return HexFormat.of().formatHex(MessageUtil.toByteBufferAccessor(message, version).buffer().array());
        } catch (org.apache.kafka.common.errors.UnsupportedVersionException error) {
            return "rejected";
        }
    }
}
