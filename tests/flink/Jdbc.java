import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.ResultSet;
import java.sql.Statement;
import java.util.StringJoiner;

/** Runs statements through Flink's JDBC driver, and prints their rows. Arguments: the URL, then the statements. */
public class Jdbc {
    public static void main(String[] arguments) throws Exception {
        try (Connection connection = DriverManager.getConnection(arguments[0], "user", "hunter2");
                Statement statement = connection.createStatement()) {
            for (int index = 1; index < arguments.length; index++) {
                ResultSet rows = statement.executeQuery(arguments[index]);
                while (rows.next()) {
                    StringJoiner line = new StringJoiner("|");
                    for (int column = 1; column <= rows.getMetaData().getColumnCount(); column++) {
                        line.add(String.valueOf(rows.getObject(column)));
                    }
                    System.out.println(line);
                }
            }
        }
    }
}
