import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;

/** What a program in Java does with a cluster, through PostgreSQL's JDBC driver. */
public class Jdbc {
    public static void main(String[] arguments) throws SQLException {
        String url = "jdbc:postgresql://127.0.0.1:" + arguments[0] + "/bank?user=ann&connectTimeout=20";
        try (Connection connection = DriverManager.getConnection(url)) {
            System.out.println("version " + connection.getMetaData().getDatabaseMajorVersion());
            long job;
            try (PreparedStatement backup = connection.prepareStatement("BACKUP INTO ?")) {
                backup.setString(1, arguments[1]);
                ResultSet row = backup.executeQuery();
                row.next();
                job = row.getLong("job_id");
                System.out.println(row.getString("status") + " " + row.getDouble("fraction_completed"));
            }
            String text = "SELECT status, created, job_id FROM [SHOW JOBS] WHERE job_id = ?";
            try (PreparedStatement status = connection.prepareStatement(text)) {
                // After the fifth time the driver prepares it on the server, and asks for binary results.
                for (int round = 0; round < 8; round++) {
                    status.setLong(1, job);
                    ResultSet row = status.executeQuery();
                    row.next();
                    if (round == 7) {
                        boolean isTime = row.getTimestamp(2).getTime() > 0;
                        System.out.println("prepared " + row.getString(1) + " " + isTime + " " + (row.getLong(3) == job));
                    }
                }
            }
            fails(connection, "SHOW JBOS");
            connection.setAutoCommit(false);
            fails(connection, "BACKUP INTO 'memory://x'");
            connection.rollback();
            connection.setAutoCommit(true);
            System.out.println("valid " + connection.isValid(20));
        }
    }

    private static void fails(Connection connection, String sql) {
        try (Statement statement = connection.createStatement()) {
            statement.execute(sql);
            System.out.println("no error");
        } catch (SQLException error) {
            System.out.println("error " + error.getSQLState());
        }
    }
}
