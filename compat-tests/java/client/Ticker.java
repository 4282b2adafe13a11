import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.Map;

import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * `Ticker BOOTSTRAP PARTITIONS PAUSE_MS`: a producer with default settings that writes to each partition at a fixed pace.
 *
 * Each line of input ends the present producer. If the line names a topic, a new producer writes there. The program prints
 * `TOPIC PARTITION` for each acknowledged record, and ends with its input.
 */
public final class Ticker {

    private static volatile String wanted = "";

    public static void main(String[] args) throws Exception {
        var lines = new BufferedReader(new InputStreamReader(System.in));
        lines.lines().forEach(topic -> {
            wanted = topic;
            if (!topic.isEmpty())
                new Thread(() -> write(args[0], topic, Integer.parseInt(args[1]), Long.parseLong(args[2]))).start();
        });
        System.exit(0);
    }

    private static void write(String bootstrap, String topic, int partitions, long pauseMs) {
        Map<String, Object> config = Map.of("bootstrap.servers", bootstrap);
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            while (topic.equals(wanted)) {
                for (int partition = 0; partition < partitions; partition++) {
                    producer.send(new ProducerRecord<>(topic, partition, null, "tick"), (at, error) -> {
                        if (error == null)
                            System.out.println(topic + " " + at.partition());
                    });
                }
                Thread.sleep(pauseMs);
            }
            producer.close(Duration.ZERO);
        } catch (Exception e) {
            e.printStackTrace();
            System.exit(1);
        }
    }
}
