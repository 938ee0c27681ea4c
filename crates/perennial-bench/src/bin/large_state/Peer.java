import org.apache.flink.api.common.functions.OpenContext;
import org.apache.flink.api.common.functions.RichMapFunction;
import org.apache.flink.api.common.state.ValueState;
import org.apache.flink.api.common.state.ValueStateDescriptor;
import org.apache.flink.api.common.typeinfo.Types;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.streaming.api.functions.sink.v2.DiscardingSink;

/**
 * The keyed count in Flink's local cluster with one slot and RocksDB. Gives each key a count and warms the cache, then prints the records
 * a second of two windows for each share of hot records.
 *
 * <p>Arguments: MiB of memory, keys, hot keys, records of the warm-up, seconds of a window, and the percents of the records that go to the
 * hot keys.
 */
public final class Peer {
    /** Records that the count has seen. Only its thread writes the number. */
    private static volatile long counted;
    private static volatile long hotRecords;

    public static void main(String[] args) throws Exception {
        long keys = Long.parseLong(args[1]), hotKeys = Long.parseLong(args[2]);
        long warmUpRecords = Long.parseLong(args[3]), millis = Long.parseLong(args[4]) * 1000;
        hotRecords = Long.parseLong(args[5]);
        Configuration options = new Configuration();
        options.setString("rest.bind-address", "127.0.0.1");
        options.setString("rest.address", "127.0.0.1");
        options.setString("state.backend.type", "rocksdb");
        // Without these two, the indexes do not fit into RocksDB's cache, and it counts some hundred records a second.
        options.setString("state.backend.rocksdb.memory.partitioned-index-filters", "true");
        options.setString("state.backend.rocksdb.use-bloom-filter", "true");
        options.setString("taskmanager.memory.managed.size", args[0] + " mb");
        StreamExecutionEnvironment env = StreamExecutionEnvironment.createLocalEnvironment(1, options);
        env.fromSequence(0, Long.MAX_VALUE).map(index -> {
            long random = mixed(index) >>> 1;
            return index < keys ? index : random / 100 % (random % 100 < hotRecords ? hotKeys : keys);
        }).returns(Types.LONG).keyBy(key -> key, Types.LONG).map(new Count(keys)).sinkTo(new DiscardingSink<>());
        var job = env.executeAsync();
        while (counted < keys + warmUpRecords && !job.getJobExecutionResult().isDone()) {
            Thread.sleep(500);
        }
        for (int at = 5; at < args.length; at++) {
            hotRecords = Long.parseLong(args[at]);
            // Records of the previous load are still in the network buffers.
            Thread.sleep(millis);
            for (int window = 0; window < 2; window++) {
                long before = counted, start = System.nanoTime();
                Thread.sleep(millis);
                System.out.println((counted - before) * 1e9 / (System.nanoTime() - start));
            }
        }
        job.cancel().get();
        // The local cluster leaves threads behind.
        System.exit(0);
    }

    /** The finalizer of SplitMix64. */
    private static long mixed(long index) {
        long mixed = (index ^ (index >>> 30)) * 0xbf58476d1ce4e5b9L;
        mixed = (mixed ^ (mixed >>> 27)) * 0x94d049bb133111ebL;
        return mixed ^ (mixed >>> 31);
    }

    private static final class Count extends RichMapFunction<Long, Long> {
        private transient ValueState<Long> count;
        private final long keys;
        private long records;

        Count(long keys) {
            this.keys = keys;
        }

        @Override
        public void open(OpenContext context) {
            count = getRuntimeContext().getState(new ValueStateDescriptor<>("count", Types.LONG));
        }

        @Override
        public Long map(Long key) throws Exception {
            if ((++records & 1023) == 0) {
                counted = records;
            }
            // The first count of each key is not measured. Reading it would take RocksDB many minutes.
            Long before = records <= keys ? null : count.value();
            long now = before == null ? 1 : before + 1;
            count.update(now);
            return now;
        }
    }
}
