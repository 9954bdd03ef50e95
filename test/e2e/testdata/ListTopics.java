import java.io.FileReader;
import java.util.Properties;
import org.apache.kafka.clients.admin.Admin;

/** Prints the topics, with nothing but the properties in the first argument. .ci/container runs it. */
class ListTopics {
    public static void main(String[] args) throws Exception {
        var properties = new Properties();
        properties.load(new FileReader(args[0]));

        try (Admin admin = Admin.create(properties)) {
            System.out.println(admin.listTopics().names().get());
        }
    }
}
