import io.debezium.engine.DebeziumEngine;
import io.debezium.engine.format.Json;
import java.io.FileReader;
import java.util.Properties;

/** Runs the connector in a properties file, and prints each change as JSON: with a second argument, also its topic and key. */
public class Debezium {
    public static void main(String[] arguments) throws Exception {
        Properties settings = new Properties();
        settings.load(new FileReader(arguments[0]));
        DebeziumEngine.create(Json.class)
                .using(settings)
                .using((success, message, error) -> {
                    System.err.println("Debezium has stopped: " + message);
                    if (error != null) {
                        error.printStackTrace();
                    }
                    Runtime.getRuntime().halt(1);
                })
                .notifying(change -> System.out.println(arguments.length == 1 ? change.value()
                        : "{\"topic\":\"%s\",\"key\":%s,\"value\":%s}"
                                .formatted(change.destination(), change.key(), change.value())))
                .build()
                .run();
    }
}
