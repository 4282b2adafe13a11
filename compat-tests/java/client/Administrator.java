import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.common.KafkaFuture;
import org.apache.kafka.common.acl.AccessControlEntryFilter;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.resource.PatternType;
import org.apache.kafka.common.resource.ResourcePatternFilter;
import org.apache.kafka.common.resource.ResourceType;

/** An admin client. harness/clients/administrator.py describes its arguments, commands and responses. */
public final class Administrator {

    public static void main(String[] args) throws Exception {
        var topics = List.of(args[0].split(","));
        var commands = new BufferedReader(new InputStreamReader(System.in));
        try (var admin = Admin.create(Check.properties(Arrays.copyOfRange(args, 1, args.length)))) {
            for (String command; (command = commands.readLine()) != null;) {
                try {
                    (command.equals("describe") ? describe(admin, topics) : revoke(admin, topics.get(0))).get();
                    System.out.println("ok");
                } catch (ExecutionException e) {
                    System.out.println(e.getCause().toString().replace('\n', ' '));
                }
            }
        }
    }

    private static KafkaFuture<?> describe(Admin admin, List<String> topics) {
        return admin.describeConfigs(topics.stream().map(name -> new ConfigResource(ConfigResource.Type.TOPIC, name)).toList()).all();
    }

    private static KafkaFuture<?> revoke(Admin admin, String topic) {
        var resource = new ResourcePatternFilter(ResourceType.TOPIC, topic, PatternType.LITERAL);
        return admin.deleteAcls(List.of(new AclBindingFilter(resource, AccessControlEntryFilter.ANY))).all();
    }
}
