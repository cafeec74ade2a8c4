import com.zaxxer.hikari.HikariDataSource;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.SQLTimeoutException;
import java.sql.Statement;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.StringJoiner;
import java.util.concurrent.FutureTask;
import javax.sql.DataSource;
import org.mariadb.jdbc.MariaDbPoolDataSource;

/**
 * Runs the requests of program.rs with the Connector/J on the class path. Arguments: the URL's scheme (mariadb or
 * mysql), the pool (own or hikari), and options to append to the URL.
 */
public final class Driver {
    private static final int ER_QUERY_INTERRUPTED = 1317;
    private static final Map<String, Integer> ISOLATION_LEVELS = Map.of(
            "READ COMMITTED", Connection.TRANSACTION_READ_COMMITTED,
            "REPEATABLE READ", Connection.TRANSACTION_REPEATABLE_READ);

    private static String url;
    private static DataSource pool;

    private Connection connection;
    private PreparedStatement prepared;
    private Statement running;
    private FutureTask<String> outcome;

    public static void main(String[] arguments) throws Exception {
        Map<String, String> env = System.getenv();
        url = String.format("jdbc:%s://%s:%s/%s?user=%s&password=%s%s", arguments[0], env.get("DB_HOST"),
                env.get("DB_PORT"), env.get("DB_NAME"), env.get("DB_USER"), env.get("DB_PASSWORD"), arguments[2]);
        pool = openPool(arguments[1], Integer.parseInt(env.get("POOL_SIZE")));
        Map<String, Driver> slots = new HashMap<>();
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line; (line = input.readLine()) != null; ) {
            List<String> fields = List.of(line.split("\t", -1));
            Driver slot = slots.computeIfAbsent(fields.get(1), number -> new Driver());
            String response;
            try {
                response = "ok " + slot.respond(fields.get(0), fields.subList(2, fields.size()));
            } catch (SQLException error) {
                response = "error " + error.getErrorCode() + " " + error.toString().replace('\n', ' ');
            }
            System.out.write((response + "\n").getBytes(StandardCharsets.UTF_8));
            System.out.flush();
        }
        System.exit(0);
    }

    private static DataSource openPool(String kind, int size) throws SQLException {
        if (kind.equals("own")) {
            return new MariaDbPoolDataSource(url + "&maxPoolSize=" + size);
        }
        HikariDataSource hikari = new HikariDataSource();
        hikari.setJdbcUrl(url);
        hikari.setMaximumPoolSize(size);
        return hikari;
    }

    private String respond(String request, List<String> values) throws Exception {
        switch (request) {
            case "borrow" -> connection = pool.getConnection();
            case "release" -> connection.close();
            case "query" -> {
                try (Statement statement = connection.createStatement()) {
                    return format(statement, statement.execute(values.get(0)));
                }
            }
            case "execute" -> {
                try (PreparedStatement statement = connection.prepareStatement(values.get(0))) {
                    return run(statement, values.subList(1, values.size()));
                }
            }
            case "prepare" -> prepared = connection.prepareStatement(values.get(0));
            case "run" -> {
                return run(prepared, values);
            }
            case "batch" -> batch(values.get(0), values.subList(1, values.size()));
            case "begin" -> begin(values.get(0), values.get(1).equals("READ ONLY"));
            case "commit", "rollback" -> end(request.equals("commit"));
            case "multi" -> {
                return multi(values.get(0));
            }
            case "start" -> start(values.get(0));
            case "cancel" -> {
                running.cancel();
                return outcome.get();
            }
            case "timeout" -> {
                return withTimeout(values.get(0));
            }
            default -> throw new IllegalArgumentException("unknown request: " + request);
        }
        return "";
    }

    private static String format(Statement statement, boolean hasRows) throws SQLException {
        if (!hasRows) {
            return String.valueOf(statement.getUpdateCount());
        }
        StringJoiner lines = new StringJoiner(";");
        ResultSet rows = statement.getResultSet();
        while (rows.next()) {
            StringJoiner line = new StringJoiner(",");
            for (int column = 1; column <= rows.getMetaData().getColumnCount(); column++) {
                line.add(rows.getString(column));
            }
            lines.add(line.toString());
        }
        return lines.toString();
    }

    private static String run(PreparedStatement statement, List<String> values) throws SQLException {
        for (int i = 0; i < values.size(); i++) {
            statement.setString(i + 1, values.get(i));
        }
        return format(statement, statement.execute());
    }

    private void batch(String sql, List<String> values) throws SQLException {
        try (PreparedStatement statement = connection.prepareStatement(sql)) {
            for (String value : values) {
                statement.setString(1, value);
                statement.addBatch();
            }
            statement.executeBatch();
        }
    }

    private void begin(String isolation, boolean readOnly) throws SQLException {
        connection.setReadOnly(readOnly);
        connection.setTransactionIsolation(ISOLATION_LEVELS.get(isolation));
        connection.setAutoCommit(false);
        // Only MySQL's driver reliably passes setReadOnly on, and only to MySQL: it takes MariaDB 10 for MySQL 5.5.
        boolean toMariadb = connection.getMetaData().getDatabaseProductVersion().contains("MariaDB");
        if (readOnly && (toMariadb || url.startsWith("jdbc:mariadb:"))) {
            try (Statement statement = connection.createStatement()) {
                statement.execute("SET TRANSACTION READ ONLY");
            }
        }
    }

    private void end(boolean commit) throws SQLException {
        if (commit) {
            connection.commit();
        } else {
            connection.rollback();
        }
        connection.setAutoCommit(true);
        connection.setReadOnly(false);
    }

    private static String multi(String sql) throws SQLException {
        try (Connection own = DriverManager.getConnection(url + "&allowMultiQueries=true");
                Statement statement = own.createStatement()) {
            StringJoiner results = new StringJoiner("|");
            boolean hasRows = statement.execute(sql);
            for (; hasRows || statement.getUpdateCount() != -1; hasRows = statement.getMoreResults()) {
                if (hasRows) {
                    results.add(format(statement, true));
                }
            }
            return results.toString();
        }
    }

    private void start(String sql) throws SQLException {
        running = connection.createStatement();
        outcome = new FutureTask<>(() -> {
            try {
                return format(running, running.execute(sql));
            } catch (SQLException error) {
                // MySQL's driver replaces the server's error with its own.
                boolean replaced = error.getClass().getSimpleName().equals("MySQLStatementCancelledException");
                return replaced || error.getErrorCode() == ER_QUERY_INTERRUPTED ? "cancelled" : error.toString();
            }
        });
        new Thread(outcome).start();
    }

    private String withTimeout(String sql) throws SQLException {
        try (Statement statement = connection.createStatement()) {
            statement.setQueryTimeout(2);
            return format(statement, statement.execute(sql));
        } catch (SQLTimeoutException error) {
            return "timed out";
        }
    }
}
