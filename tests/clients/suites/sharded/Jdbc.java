// A day's work with JDBC and MariaDB Connector/J, with statements that the server prepares.

import java.math.BigDecimal;
import java.sql.*;

public class Jdbc {
    interface Work {
        void run() throws SQLException;
    }

    // An error is what a step saw: the next one begins all the same.
    static void step(String name, Work work) {
        System.out.println("== " + name);
        try {
            work.run();
        } catch (SQLException error) {
            System.out.println(error.getErrorCode() + " " + error.getSQLState());
            error.printStackTrace();
        }
    }

    static void show(ResultSet rows) throws SQLException {
        while (rows.next()) {
            for (int column = 1; column <= rows.getMetaData().getColumnCount(); column++) {
                System.out.print(rows.getMetaData().getColumnLabel(column) + "=" + rows.getObject(column) + " ");
            }
            System.out.println();
        }
    }

    public static void main(String[] arguments) throws SQLException {
        var env = System.getenv();
        var url = "jdbc:mariadb://%s:%s/%s?useServerPrepStmts=true&allowPublicKeyRetrieval=true"
            .formatted(env.get("VT_HOST"), env.get("VT_PORT"), env.get("VT_DATABASE"));
        var db = DriverManager.getConnection(url, env.get("VT_USER"), env.get("VT_PASSWORD"));
        var plain = db.createStatement();
        step("migrate", () -> {
            db.prepareStatement("CREATE TABLE account (id BIGINT PRIMARY KEY AUTO_INCREMENT, name VARCHAR(40), balance DECIMAL(10,2), made DATETIME(3))").execute();
            show(db.getMetaData().getTables(db.getCatalog(), null, "%", null));
            show(db.getMetaData().getColumns(db.getCatalog(), null, "account", "%"));
            show(db.getMetaData().getPrimaryKeys(db.getCatalog(), null, "account"));
        });
        step("batch", () -> {
            var insert = db.prepareStatement("INSERT INTO account (name, balance, made) VALUES (?, ?, ?)", Statement.RETURN_GENERATED_KEYS);
            for (var name : new String[] {"it's", "a\\b", "Zoë 🦀", null, "?", "last"}) {
                insert.setString(1, name);
                insert.setBigDecimal(2, new BigDecimal("10.25"));
                insert.setTimestamp(3, Timestamp.valueOf("2026-01-02 12:00:00.5"));
                insert.addBatch();
            }
            System.out.println(java.util.Arrays.toString(insert.executeBatch()));
            show(insert.getGeneratedKeys());
        });
        step("read", () -> {
            var one = db.prepareStatement("SELECT * FROM account WHERE id = ?");
            for (long id = 1; id <= 7; id++) {
                one.setLong(1, id);
                show(one.executeQuery());
            }
        });
        step("updatable rows", () -> {
            var rows = db.createStatement(ResultSet.TYPE_FORWARD_ONLY, ResultSet.CONCUR_UPDATABLE).executeQuery("SELECT * FROM account WHERE id = 4");
            System.out.println(rows.next() + " " + rows.getMetaData().getCatalogName(1));
            rows.updateString("name", "renamed");
            rows.updateRow();
        });
        step("savepoints", () -> {
            db.setAutoCommit(false);
            System.out.println(plain.executeUpdate("UPDATE account SET balance = balance + id"));
            var before = db.setSavepoint();
            System.out.println(plain.executeUpdate("DELETE FROM account"));
            db.rollback(before);
            db.setAutoCommit(true);
            show(plain.executeQuery("SELECT * FROM account ORDER BY id"));
        });
        step("warnings", () -> {
            plain.executeUpdate("INSERT IGNORE INTO account (id) VALUES (1), (4)");
            plain.getWarnings().forEach(warning -> System.out.println(warning.getMessage()));
        });
        step("duplicate", () -> plain.executeUpdate("INSERT INTO account (id) VALUES (4)"));
        step("timeout", () -> {
            plain.setQueryTimeout(1);
            show(plain.executeQuery("SELECT SLEEP(20) FROM account"));
        });
        step("still valid", () -> System.out.println(db.isValid(10)));
        db.close();
    }
}
