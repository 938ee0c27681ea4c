package nexmark;

import java.io.BufferedOutputStream;
import java.io.FileOutputStream;
import java.io.PrintStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.ZoneId;
import org.apache.flink.configuration.CheckpointingOptions;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.table.api.bridge.java.StreamTableEnvironment;

/** Runs a script of `sql.rs`. */
final class Sql {
    /** Returns the job's CPU seconds, without planning. What it prints goes to the file `printed`. */
    static double run(StreamExecutionEnvironment env, Path script, String printed, boolean miniBatches) throws Exception {
        env.configure(new Configuration().set(CheckpointingOptions.CHECKPOINTS_DIRECTORY, "file://" + script.getParent()));
        env.enableCheckpointing(60_000);
        StreamTableEnvironment tables = StreamTableEnvironment.create(env);
        tables.getConfig().setLocalTimeZone(ZoneId.of("UTC"));
        if (miniBatches) {
            // The settings of Nexmark's own configuration for Flink.
            tables.getConfig().set("table.exec.mini-batch.enabled", "true")
                    .set("table.exec.mini-batch.allow-latency", "2s").set("table.exec.mini-batch.size", "50000");
        }
        for (String statement : Files.readString(script).strip().split(";")) {
            if (statement.strip().startsWith("INSERT")) {
                tables.createStatementSet().addInsertSql(statement).attachAsDataStream();
            } else {
                tables.executeSql(statement);
            }
        }
        PrintStream answers = System.out;
        try (PrintStream rows = new PrintStream(new BufferedOutputStream(new FileOutputStream(printed)))) {
            System.setOut(rows);
            return Peer.run(env);
        } finally {
            System.setOut(answers);
        }
    }

    private Sql() {}
}
