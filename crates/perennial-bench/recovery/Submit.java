import java.nio.file.Files;
import java.nio.file.Path;
import org.apache.flink.configuration.GlobalConfiguration;
import org.apache.flink.table.api.TableEnvironment;

/** Submits a SQL script to Flink. The arguments are a directory with config.yaml, and the script. */
public class Submit {
    public static void main(String[] arguments) throws Exception {
        TableEnvironment tables = TableEnvironment.create(GlobalConfiguration.loadConfiguration(arguments[0]));
        for (String statement : Files.readString(Path.of(arguments[1])).split(";")) {
            tables.executeSql(statement);
        }
    }
}
