package nexmark;

import static org.apache.flink.api.common.typeinfo.Types.LONG;
import static org.apache.flink.api.common.typeinfo.Types.POJO;
import static org.apache.flink.api.common.typeinfo.Types.TUPLE;

import java.util.Arrays;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.locks.LockSupport;
import nexmark.Events.Event;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.functions.OpenContext;
import org.apache.flink.api.common.functions.RichMapFunction;
import org.apache.flink.api.java.tuple.Tuple2;
import org.apache.flink.api.java.tuple.Tuple3;
import org.apache.flink.connector.datagen.source.DataGeneratorSource;
import org.apache.flink.connector.datagen.source.GeneratorFunction;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.streaming.api.functions.sink.v2.DiscardingSink;

/** The job of `latency.rs`. */
final class Latency {
    private static final List<Stopwatch> STOPWATCHES = new CopyOnWriteArrayList<>();
    private static long events;

    static void build(StreamExecutionEnvironment env, long count, double perSecond) {
        STOPWATCHES.clear();
        events = count;
        env.setBufferTimeout(5);
        Paced paced = new Paced(new Events.Source(count, 100_000, 2), perSecond / 2);
        env.fromSource(new DataGeneratorSource<>(paced, count, TUPLE(POJO(Event.class), LONG)), WatermarkStrategy.noWatermarks(), "events")
                .filter(event -> event.f0.bid != null)
                .map(event -> Tuple3.of(event.f0.bid.auction, 1L, event.f1)).returns(TUPLE(LONG, LONG, LONG))
                .keyBy(bid -> bid.f0)
                .reduce((before, bid) -> Tuple3.of(bid.f0, before.f1 + 1, bid.f2))
                .map(new Stopwatch())
                .sinkTo(new DiscardingSink<>());
    }

    /** As `Measured` in `latency.rs`. */
    static String result() {
        int results = STOPWATCHES.stream().mapToInt(watch -> watch.count).sum();
        long first = STOPWATCHES.stream().mapToLong(watch -> watch.first).min().orElseThrow();
        long last = STOPWATCHES.stream().mapToLong(watch -> watch.last).max().orElseThrow();
        int[] steady = STOPWATCHES.stream()
                .flatMapToInt(watch -> Arrays.stream(watch.micros, watch.count / 4, watch.count)).sorted().toArray();
        return "{\"results\":" + results + ",\"per_second\":" + events * 1e9 / (last - first)
                + ",\"p50_us\":" + steady[steady.length / 2] + ",\"p99_us\":" + steady[(int) (steady.length * 0.99)] + "}";
    }

    /** Makes an event when it is due. Flink's own limiter goes through another thread for each record, which would cost more than the job. */
    public static class Paced implements GeneratorFunction<Long, Tuple2<Event, Long>> {
        private final Events.Source source;
        private final double perSecond;
        private transient long since;
        private transient long made;

        Paced(Events.Source source, double perSecond) {
            this.source = source;
            this.perSecond = perSecond;
        }

        @Override
        public Tuple2<Event, Long> map(Long index) {
            long now = System.nanoTime();
            if (made == 0) {
                since = now;
            }
            for (long due = since + (long) (made * 1e9 / perSecond); now < due; now = System.nanoTime()) {
                LockSupport.parkNanos(due - now);
            }
            made++;
            return Tuple2.of(source.map(index), now);
        }
    }

    /** Notes how old each result is. */
    public static class Stopwatch extends RichMapFunction<Tuple3<Long, Long, Long>, Long> {
        private transient int[] micros;
        private transient int count;
        private transient long first;
        private transient long last;

        @Override
        public void open(OpenContext context) {
            micros = new int[(int) events];
            STOPWATCHES.add(this);
        }

        @Override
        public Long map(Tuple3<Long, Long, Long> result) {
            last = System.nanoTime();
            if (count == 0) {
                first = last;
            }
            micros[count++] = (int) ((last - result.f2) / 1000);
            return result.f0;
        }
    }

    private Latency() {}
}
