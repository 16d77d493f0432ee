import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.ByteBuffer;
import java.util.HexFormat;
import org.apache.kafka.common.record.internal.MemoryRecords;

/** Decodes one batch per line of hex as the Java consumer does, and prints offset, timestamp and value size. */
public class Read {
    public static void main(String[] arguments) {
        new BufferedReader(new InputStreamReader(System.in)).lines().forEach(line -> {
            for (var batch : MemoryRecords.readableRecords(ByteBuffer.wrap(HexFormat.of().parseHex(line))).batches()) {
                batch.ensureValid();
                for (var record : batch) {
                    System.out.print(record.offset() + " " + record.timestamp() + " " + record.valueSize() + ";");
                }
            }
            System.out.println();
        });
    }
}
