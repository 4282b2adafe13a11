import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.Arrays;
import java.util.Collection;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.FutureTask;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.SubscriptionPattern;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/** A consumer group member. harness/clients/member.py describes its arguments, commands and events. */
public final class GroupMember implements ConsumerRebalanceListener {

    public static void main(String[] args) throws Exception {
        Properties config = Check.properties(Arrays.copyOfRange(args, 1, args.length));
        var commands = new BufferedReader(new InputStreamReader(System.in));
        do {
            var leave = new FutureTask<>(commands::readLine);
            new Thread(leave).start();
            try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
                if (args[0].startsWith("^"))
                    consumer.subscribe(new SubscriptionPattern(args[0]), new GroupMember());
                else
                    consumer.subscribe(List.of(args[0]), new GroupMember());
                while (!leave.isDone()) {
                    var records = consumer.poll(Duration.ofMillis(100));
                    records.forEach(record -> tell("record", '"' + record.value() + '"'));
                    if (!records.isEmpty())
                        consumer.commitAsync();
                }
            } catch (KafkaException e) {
                tell("error", '"' + e.getClass().getSimpleName() + '"');
                e.printStackTrace();
                System.exit(1);
            }
        } while (commands.readLine() != null);
    }

    @Override
    public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
        if (!partitions.isEmpty())
            tell("assigned", partitions.stream().map(TopicPartition::partition).toList());
    }

    @Override
    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
        tell("revoked", partitions.stream().map(TopicPartition::partition).toList());
    }

    private static void tell(String event, Object json) {
        System.out.println("[\"" + event + "\", " + json + "]");
    }
}
