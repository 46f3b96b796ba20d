import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.util.HashMap;
import java.util.Map;
import org.apache.kafka.connect.cli.ConnectDistributed;

/**
 * Runs a distributed Connect worker whose stock file connector copies lines to the topic "out" exactly once, and ends
 * if the connector fails: FileSource BOOTSTRAP REST_ADDRESS FILE.
 */
public final class FileSource {
    private FileSource() {}

    public static void main(String[] args) throws Exception {
        Map<String, String> worker = new HashMap<>();
        worker.put("bootstrap.servers", args[0]);
        worker.put("listeners", "http://" + args[1]);
        worker.put("group.id", "connect");
        worker.put("exactly.once.source.support", "enabled");
        worker.put("key.converter", "org.apache.kafka.connect.storage.StringConverter");
        worker.put("value.converter", "org.apache.kafka.connect.storage.StringConverter");
        worker.put("config.storage.topic", "connect-configs");
        worker.put("offset.storage.topic", "connect-offsets");
        worker.put("status.storage.topic", "connect-status");
        // These only shorten the start, and the wait for a killed predecessor.
        worker.put("plugin.discovery", "service_load");
        worker.put("session.timeout.ms", "6000");
        worker.put("heartbeat.interval.ms", "1000");
        worker.put("scheduled.rebalance.max.delay.ms", "0");
        new ConnectDistributed().startConnect(worker);

        String connector = """
            {"name": "file", "config": {
              "connector.class": "org.apache.kafka.connect.file.FileStreamSourceConnector",
              "file": "%s", "topic": "out", "exactly.once.support": "required",
              "transaction.boundary": "interval", "transaction.boundary.interval.ms": "500"
            }}""".formatted(args[2]);
        HttpClient http = HttpClient.newHttpClient();
        URI connectors = URI.create("http://" + args[1] + "/connectors/");
        HttpRequest create = HttpRequest.newBuilder(connectors).header("Content-Type", "application/json")
            .POST(HttpRequest.BodyPublishers.ofString(connector)).build();
        HttpRequest describe = HttpRequest.newBuilder(connectors.resolve("file/status")).build();
        for (;; Thread.sleep(500)) {
            HttpResponse<String> status = http.send(describe, HttpResponse.BodyHandlers.ofString());
            if (status.statusCode() == 404) {
                System.err.println(http.send(create, HttpResponse.BodyHandlers.ofString()).body());
            } else if (status.body().contains("\"FAILED\"")) {
                System.err.println(status.body());
                Runtime.getRuntime().halt(1);
            }
        }
    }
}
