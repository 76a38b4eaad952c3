// Debezium's own engine and connector at a router: prints the id of each row of its snapshot and of its stream, and
// the name of the column after the id.
// Arguments: port and user. The password is in MYSQL_PWD.
import io.debezium.engine.DebeziumEngine;
import io.debezium.engine.format.Json;
import java.util.Properties;
import java.util.regex.Pattern;

public class Debezium {
  public static void main(String[] arguments) throws Exception {
    var settings = new Properties();
    for (var pair : new String[] {
        "name=test", "topic.prefix=test", "connector.class=io.debezium.connector.mysql.MySqlConnector",
        "offset.storage=org.apache.kafka.connect.storage.MemoryOffsetBackingStore",
        "schema.history.internal=io.debezium.relational.history.MemorySchemaHistory",
        "schema.history.internal.store.only.captured.databases.ddl=true", "converter.schemas.enable=false",
        "database.hostname=127.0.0.1", "database.port=" + arguments[0], "database.user=" + arguments[1],
        "database.password=" + System.getenv("MYSQL_PWD"), "database.server.id=4002", "database.include.list=commerce",
        "table.include.list=commerce.acknowledged_write", "snapshot.mode=initial", "snapshot.locking.mode=none"}) {
      settings.setProperty(pair.split("=", 2)[0], pair.split("=", 2)[1]);
    }
    var row = Pattern.compile("\"after\":\\{\"id\":(\\d+),\"(\\w+)");
    DebeziumEngine.create(Json.class).using(settings).notifying(event -> {
      var found = row.matcher(String.valueOf(event.value()));
      if (found.find()) System.out.println("row " + found.group(1) + "\nthen " + found.group(2));
    }).using((success, message, error) -> {
      System.err.println(message);
      if (error != null) error.printStackTrace();
      Runtime.getRuntime().halt(1);
    }).build().run();
  }
}
