package harness;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.io.PrintWriter;
import java.io.StringWriter;
import java.lang.reflect.InvocationTargetException;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;

/** Reads JSON requests from stdin, one per line, and runs the named check or Kafka tool for each. */
public final class Host {
    private static final ObjectMapper JSON = new ObjectMapper();

    /** Runs the check with a given name. */
    public interface Checks {
        void run(String name) throws Exception;
    }

    public static void main(String[] args) throws Exception {
        serve(name -> {
            throw new IllegalArgumentException("this JVM only runs tools, not " + name);
        });
    }

    /** Serves requests until stdin ends. */
    public static void serve(Checks checks) throws Exception {
        PrintStream responses = System.out;
        System.setOut(System.err);
        BufferedReader requests = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = requests.readLine(); line != null; line = requests.readLine()) {
            JsonNode request = JSON.readTree(line);
            ObjectNode response = request.has("tool") ? tool(request) : check(checks, request.get("check").asText());
            responses.println(JSON.writeValueAsString(response));
            responses.flush();
        }
        Runtime.getRuntime().halt(0);
    }

    private static ObjectNode check(Checks checks, String name) {
        ObjectNode response = JSON.createObjectNode();
        response.putNull("error");
        try {
            checks.run(name);
        } catch (Throwable thrown) {
            Throwable cause = thrown instanceof InvocationTargetException ? thrown.getCause() : thrown;
            StringWriter trace = new StringWriter();
            cause.printStackTrace(new PrintWriter(trace));
            response.put("error", trace.toString());
        }
        return response;
    }

    private static ObjectNode tool(JsonNode request) throws Exception {
        List<String> arguments = new ArrayList<>();
        request.get("arguments").forEach(argument -> arguments.add(argument.asText()));
        long limitMs = (long) (request.get("limit_s").asDouble() * 1000);
        Tool.Output output =
            Tool.run(request.get("tool").asText(), arguments, request.get("stdin").asText(), limitMs);
        ObjectNode response = JSON.createObjectNode();
        response.put("exit", output.exit()).put("out", output.out()).put("err", output.err());
        response.put("seconds", output.seconds());
        return response;
    }
}
