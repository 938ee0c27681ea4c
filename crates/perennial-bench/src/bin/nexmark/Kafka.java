package nexmark;

import java.io.IOException;
import nexmark.Events.Event;
import org.apache.flink.api.java.tuple.Tuple;
import org.apache.flink.configuration.CheckpointingOptions;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.connector.kafka.source.enumerator.initializer.OffsetsInitializer;
import org.apache.flink.formats.json.JsonDeserializationSchema;
import org.apache.flink.formats.json.JsonSerializationSchema;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.core.JsonGenerator;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.databind.JsonSerializer;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.databind.ObjectMapper;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.databind.PropertyNamingStrategies;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.databind.SerializerProvider;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.databind.module.SimpleModule;
import org.apache.flink.streaming.api.datastream.DataStream;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

/** The job of `kafka.rs`: a query from JSON in one topic to JSON in another one, exactly once. */
final class Kafka {
    @SuppressWarnings("unchecked")
    static void build(StreamExecutionEnvironment env, String query, String brokers, String input, String output, String checkpoints) {
        env.configure(new Configuration().set(CheckpointingOptions.CHECKPOINTS_DIRECTORY, "file://" + checkpoints));
        env.enableCheckpointing(1000);
        KafkaSource<Event> source = KafkaSource.<Event>builder()
                .setBootstrapServers(brokers)
                .setTopics(input)
                .setBounded(OffsetsInitializer.latest())
                .setValueOnlyDeserializer(new JsonDeserializationSchema<>(Event.class, Kafka::mapper))
                .build();
        var messages = KafkaRecordSerializationSchema.builder()
                .setTopic(output)
                .setValueSerializationSchema(new JsonSerializationSchema<>(Kafka::mapper));
        if (input.equals("checked")) {
            messages = messages.setPartitioner((record, key, value, topic, partitions) -> 0);
        }
        KafkaSink<Object> sink = KafkaSink.builder()
                .setBootstrapServers(brokers)
                .setRecordSerializer(messages.build())
                .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
                .setTransactionalIdPrefix(output)
                .setProperty("transaction.timeout.ms", "900000")
                // The size of Perennial's batches.
                .setProperty("batch.size", "131072")
                .build();
        ((DataStream<Object>) Queries.of(query, env.fromSource(source, Peer.watermarks(query), "events"))).sinkTo(sink);
    }

    /** Names fields and writes tuples as serde does. */
    private static ObjectMapper mapper() {
        return new ObjectMapper()
                .setPropertyNamingStrategy(PropertyNamingStrategies.SNAKE_CASE)
                .registerModule(new SimpleModule().addSerializer(Tuple.class, new AsList()));
    }

    private static final class AsList extends JsonSerializer<Tuple> {
        @Override
        public void serialize(Tuple tuple, JsonGenerator json, SerializerProvider serializers) throws IOException {
            json.writeStartArray();
            for (int i = 0; i < tuple.getArity(); i++) {
                serializers.defaultSerializeValue(tuple.getField(i), json);
            }
            json.writeEndArray();
        }
    }

    private Kafka() {}
}
