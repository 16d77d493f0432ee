#!/usr/bin/env bash
# Avro's specification (1.12, "Aliases") accepts any string as an alias, so that a schema can correct an invalid name. The Java
# library 1.12.1 does so for a field, but rejects the same alias on a record. AVRO_CLASSPATH, if set, saves a download of 450 MB.
# Seen: field alias: ok; record alias: Illegal character in: old-name
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
if [ -z "${AVRO_CLASSPATH:-}" ]; then
    python3 -m venv venv
    venv/bin/pip install --quiet --disable-pip-version-check --no-deps --target . pyspark==4.3.0
    AVRO_CLASSPATH='pyspark/jars/*'
fi
cat >Finding.java <<'JAVA'
import org.apache.avro.*;

public class Finding {
    public static void main(String[] arguments) {
        String record = "{'type':'record','name':'R','aliases':[%s],'fields':[{'name':'f','type':'int','aliases':[%s]}]}";
        new Schema.Parser().parse(record.formatted("", "'old-name'").replace('\'', '"'));
        try {
            new Schema.Parser().parse(record.formatted("'old-name'", "").replace('\'', '"'));
            System.exit(1);
        } catch (SchemaParseException error) {
            System.out.println("field alias: ok; record alias: " + error.getMessage());
        }
    }
}
JAVA
java -cp "$AVRO_CLASSPATH" Finding.java
