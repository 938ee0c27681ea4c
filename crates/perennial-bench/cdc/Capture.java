import io.debezium.embedded.Connect;
import io.debezium.engine.DebeziumEngine;
import java.util.Properties;
import org.apache.kafka.connect.data.Struct;

/** Runs Debezium with the properties KEY=VALUE. It serializes nothing, and prints only the markers of `run.py`. */
public class Capture {
    public static void main(String[] arguments) {
        var properties = new Properties();
        for (var argument : arguments) {
            var pair = argument.split("=", 2);
            properties.setProperty(pair[0], pair[1]);
        }
        DebeziumEngine.create(Connect.class).using(properties).using((success, message, error) -> {
            System.err.println(message);
            Runtime.getRuntime().halt(1);
        }).notifying((events, committer) -> {
            for (var event : events) {
                if (event.value().value() instanceof Struct change && change.schema().field("after") != null
                        && change.get("after") instanceof Struct row && row.getInt64("id") < 0) {
                    System.out.println("+I[" + row.getInt64("id") + "]");
                }
            }
            if (!events.isEmpty()) {
                committer.markProcessed(events.get(events.size() - 1));
            }
            committer.markBatchFinished();
        }).build().run();
    }
}
