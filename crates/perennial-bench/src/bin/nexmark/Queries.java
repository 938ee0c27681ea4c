package nexmark;

import static org.apache.flink.api.common.typeinfo.Types.LIST;
import static org.apache.flink.api.common.typeinfo.Types.LONG;
import static org.apache.flink.api.common.typeinfo.Types.POJO;
import static org.apache.flink.api.common.typeinfo.Types.STRING;
import static org.apache.flink.api.common.typeinfo.Types.TUPLE;

import java.time.Duration;
import java.time.LocalDate;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import nexmark.Events.Auction;
import nexmark.Events.Bid;
import nexmark.Events.Event;
import nexmark.Events.Person;
import org.apache.flink.api.common.functions.AggregateFunction;
import org.apache.flink.api.common.functions.CoGroupFunction;
import org.apache.flink.api.common.functions.OpenContext;
import org.apache.flink.api.common.state.ListState;
import org.apache.flink.api.common.state.ListStateDescriptor;
import org.apache.flink.api.common.state.ValueState;
import org.apache.flink.api.common.state.ValueStateDescriptor;
import org.apache.flink.api.java.tuple.Tuple2;
import org.apache.flink.api.java.tuple.Tuple3;
import org.apache.flink.api.java.tuple.Tuple4;
import org.apache.flink.streaming.api.datastream.DataStream;
import org.apache.flink.streaming.api.datastream.SingleOutputStreamOperator;
import org.apache.flink.streaming.api.functions.KeyedProcessFunction;
import org.apache.flink.streaming.api.functions.co.KeyedCoProcessFunction;
import org.apache.flink.streaming.api.functions.windowing.ProcessWindowFunction;
import org.apache.flink.streaming.api.windowing.assigners.EventTimeSessionWindows;
import org.apache.flink.streaming.api.windowing.assigners.SlidingEventTimeWindows;
import org.apache.flink.streaming.api.windowing.assigners.TumblingEventTimeWindows;
import org.apache.flink.streaming.api.windowing.windows.TimeWindow;
import org.apache.flink.util.Collector;

/** The queries of `queries.rs` with Flink's DataStream API: the same steps, records and state, and the same marks of whose code follows. */
final class Queries {
    static final Set<String> OF_EVENT_TIME = Set.of("q5", "q7", "q8", "q11");
    private static final Set<String> STATES = Set.of("OR", "ID", "CA");
    private static final Duration TEN_SECONDS = Duration.ofSeconds(10);
    private static final Duration TWO_SECONDS = Duration.ofSeconds(2);

    static DataStream<?> of(String query, DataStream<Event> events) {
        return switch (query) {
            case "q0" -> q0(events);
            case "q1" -> q1(events);
            case "q2" -> q2(events);
            case "q3" -> q3(events);
            case "q4" -> q4(events);
            case "q5" -> q5(events);
            case "q7" -> q7(events);
            case "q8" -> q8(events);
            case "q11" -> q11(events);
            case "q17" -> q17(events);
            case "q18" -> q18(events);
            case "q19" -> q19(events);
            case "q20" -> q20(events);
            default -> throw new IllegalArgumentException("no query " + query);
        };
    }

    private static SingleOutputStreamOperator<Person> persons(DataStream<Event> events) {
        return events.filter(event -> event.person != null).map(event -> event.person).returns(Person.class);
    }

    private static SingleOutputStreamOperator<Auction> auctions(DataStream<Event> events) {
        return events.filter(event -> event.auction != null).map(event -> event.auction).returns(Auction.class);
    }

    private static SingleOutputStreamOperator<Bid> bids(DataStream<Event> events) {
        return events.filter(event -> event.bid != null).map(event -> event.bid).returns(Bid.class);
    }

    private Queries() {}

    // --- q0 q1 q7

    public static class BidRow {
        public long auction, bidder, price, dateTime;
        public String extra;

        public BidRow() {}

        BidRow(Bid bid) {
            auction = bid.auction;
            bidder = bid.bidder;
            price = bid.price;
            dateTime = bid.dateTime;
            extra = bid.extra;
        }
    }

    // --- q0

    static DataStream<?> q0(DataStream<Event> events) {
        return bids(events).map(bid -> new BidRow(bid)).returns(BidRow.class);
    }

    // --- q1

    static DataStream<?> q1(DataStream<Event> events) {
        return bids(events).map(bid -> {
            BidRow row = new BidRow(bid);
            row.price *= 908;
            return row;
        }).returns(BidRow.class);
    }

    // --- q2

    static DataStream<?> q2(DataStream<Event> events) {
        return bids(events).filter(bid -> bid.auction % 123 == 0)
                .map(bid -> Tuple2.of(bid.auction, bid.price)).returns(TUPLE(LONG, LONG));
    }

    // --- q3

    static DataStream<?> q3(DataStream<Event> events) {
        return persons(events).filter(person -> STATES.contains(person.state)).keyBy(person -> person.id)
                .connect(auctions(events).filter(auction -> auction.category == 10)
                        .map(auction -> Tuple2.of(auction.seller, auction.id)).returns(TUPLE(LONG, LONG))
                        .keyBy(auction -> auction.f0))
                .process(new LocalSellers());
    }

    public static class LocalSellers
            extends KeyedCoProcessFunction<Long, Person, Tuple2<Long, Long>, Tuple2<Tuple3<String, String, String>, Long>> {
        private transient ValueState<Tuple3<String, String, String>> seller;
        private transient ListState<Long> waiting;

        @Override
        public void open(OpenContext context) {
            seller = getRuntimeContext().getState(new ValueStateDescriptor<>("seller", TUPLE(STRING, STRING, STRING)));
            waiting = getRuntimeContext().getListState(new ListStateDescriptor<>("waiting", LONG));
        }

        @Override
        public void processElement1(Person person, Context context, Collector<Tuple2<Tuple3<String, String, String>, Long>> out)
                throws Exception {
            var known = Tuple3.of(person.name, person.city, person.state);
            for (Long auction : waiting.get()) {
                out.collect(Tuple2.of(known, auction));
            }
            waiting.clear();
            seller.update(known);
        }

        @Override
        public void processElement2(
                Tuple2<Long, Long> auction, Context context, Collector<Tuple2<Tuple3<String, String, String>, Long>> out)
                throws Exception {
            Tuple3<String, String, String> known = seller.value();
            if (known != null) {
                out.collect(Tuple2.of(known, auction.f1));
            } else {
                waiting.add(auction.f1);
            }
        }
    }

    // --- q4

    static DataStream<?> q4(DataStream<Event> events) {
        return auctions(events).map(a -> Tuple4.of(a.id, a.category, a.dateTime, a.expires))
                .returns(TUPLE(LONG, LONG, LONG, LONG)).keyBy(auction -> auction.f0)
                .connect(bids(events).map(bid -> Tuple3.of(bid.auction, bid.price, bid.dateTime))
                        .returns(TUPLE(LONG, LONG, LONG)).keyBy(bid -> bid.f0))
                .process(new WinningBids()).returns(TUPLE(LONG, LONG, LONG))
                .keyBy(rise -> rise.f0).process(new Average()).returns(TUPLE(LONG, LONG));
    }

    /** Category, by how much the highest bid has risen, and 1 if it is the first. */
    public static class WinningBids extends KeyedCoProcessFunction<
            Long, Tuple4<Long, Long, Long, Long>, Tuple3<Long, Long, Long>, Tuple3<Long, Long, Long>> {
        private transient ValueState<Tuple4<Long, Long, Long, Long>> auction;
        private transient ListState<Tuple2<Long, Long>> early;

        @Override
        public void open(OpenContext context) {
            auction = getRuntimeContext()
                    .getState(new ValueStateDescriptor<>("auction", TUPLE(LONG, LONG, LONG, LONG)));
            early = getRuntimeContext().getListState(new ListStateDescriptor<>("early", TUPLE(LONG, LONG)));
        }

        @Override
        public void processElement1(
                Tuple4<Long, Long, Long, Long> begun, Context context, Collector<Tuple3<Long, Long, Long>> out)
                throws Exception {
            Tuple4<Long, Long, Long, Long> state = Tuple4.of(begun.f1, begun.f2, begun.f3, 0L);
            for (Tuple2<Long, Long> bid : early.get()) {
                offer(state, bid.f0, bid.f1, out);
            }
            early.clear();
            auction.update(state);
        }

        @Override
        public void processElement2(Tuple3<Long, Long, Long> bid, Context context, Collector<Tuple3<Long, Long, Long>> out)
                throws Exception {
            Tuple4<Long, Long, Long, Long> state = auction.value();
            if (state == null) {
                early.add(Tuple2.of(bid.f1, bid.f2));
            } else if (offer(state, bid.f1, bid.f2, out)) {
                auction.update(state);
            }
        }

        private static boolean offer(
                Tuple4<Long, Long, Long, Long> state, long price, long at, Collector<Tuple3<Long, Long, Long>> out) {
            if (at < state.f1 || at > state.f2 || price <= state.f3) {
                return false;
            }
            out.collect(Tuple3.of(state.f0, price - state.f3, state.f3 == 0 ? 1L : 0L));
            state.f3 = price;
            return true;
        }
    }

    public static class Average extends KeyedProcessFunction<Long, Tuple3<Long, Long, Long>, Tuple2<Long, Long>> {
        private transient ValueState<Tuple2<Long, Long>> sums;

        @Override
        public void open(OpenContext context) {
            sums = getRuntimeContext().getState(new ValueStateDescriptor<>("sums", TUPLE(LONG, LONG)));
        }

        @Override
        public void processElement(Tuple3<Long, Long, Long> rise, Context context, Collector<Tuple2<Long, Long>> out)
                throws Exception {
            Tuple2<Long, Long> so_far = sums.value();
            if (so_far == null) {
                so_far = Tuple2.of(0L, 0L);
            }
            so_far.f0 += rise.f1;
            so_far.f1 += rise.f2;
            sums.update(so_far);
            out.collect(Tuple2.of(rise.f0, so_far.f0 / so_far.f1));
        }
    }

    // --- q5 q11

    public static class Count<T> implements AggregateFunction<T, Long, Long> {
        @Override
        public Long createAccumulator() {
            return 0L;
        }

        @Override
        public Long add(T record, Long count) {
            return count + 1;
        }

        @Override
        public Long getResult(Long count) {
            return count;
        }

        @Override
        public Long merge(Long one, Long other) {
            return one + other;
        }
    }

    /** Key, count, begin, end. */
    public static class WithWindow extends ProcessWindowFunction<Long, Tuple4<Long, Long, Long, Long>, Long, TimeWindow> {
        @Override
        public void process(Long key, Context context, Iterable<Long> counts, Collector<Tuple4<Long, Long, Long, Long>> out) {
            TimeWindow window = context.window();
            out.collect(Tuple4.of(key, counts.iterator().next(), window.getStart(), window.getEnd()));
        }
    }

    // --- q5

    static DataStream<?> q5(DataStream<Event> events) {
        return bids(events).map(bid -> Tuple2.of(bid.auction, bid.dateTime)).returns(TUPLE(LONG, LONG))
                .keyBy(bid -> bid.f0).window(SlidingEventTimeWindows.of(TEN_SECONDS, TWO_SECONDS))
                .aggregate(new Count<Tuple2<Long, Long>>(), new WithWindow())
                .windowAll(TumblingEventTimeWindows.of(TWO_SECONDS))
                .aggregate(new Hottest(), LIST(TUPLE(LONG, LONG)), LIST(TUPLE(LONG, LONG)))
                .<Tuple2<Long, Long>>flatMap((hottest, out) -> hottest.forEach(out::collect)).returns(TUPLE(LONG, LONG));
    }

    public static class Hottest implements
            AggregateFunction<Tuple4<Long, Long, Long, Long>, List<Tuple2<Long, Long>>, List<Tuple2<Long, Long>>> {
        @Override
        public List<Tuple2<Long, Long>> createAccumulator() {
            return new ArrayList<>();
        }

        @Override
        public List<Tuple2<Long, Long>> add(Tuple4<Long, Long, Long, Long> count, List<Tuple2<Long, Long>> hottest) {
            return with(hottest, Tuple2.of(count.f0, count.f1));
        }

        private static List<Tuple2<Long, Long>> with(List<Tuple2<Long, Long>> hottest, Tuple2<Long, Long> count) {
            long most = hottest.isEmpty() ? 0 : hottest.get(0).f1;
            if (count.f1 > most) {
                hottest.clear();
            }
            if (count.f1 >= most) {
                hottest.add(count);
            }
            return hottest;
        }

        @Override
        public List<Tuple2<Long, Long>> getResult(List<Tuple2<Long, Long>> hottest) {
            return hottest;
        }

        @Override
        public List<Tuple2<Long, Long>> merge(List<Tuple2<Long, Long>> one, List<Tuple2<Long, Long>> other) {
            other.forEach(count -> with(one, count));
            return one;
        }
    }

    // --- q7

    static DataStream<?> q7(DataStream<Event> events) {
        return bids(events).map(bid -> new BidRow(bid)).returns(BidRow.class).windowAll(TumblingEventTimeWindows.of(TEN_SECONDS))
                .aggregate(new Highest(), LIST(POJO(BidRow.class)), LIST(POJO(BidRow.class)))
                .<BidRow>flatMap((highest, out) -> highest.forEach(out::collect)).returns(BidRow.class);
    }

    public static class Highest implements AggregateFunction<BidRow, List<BidRow>, List<BidRow>> {
        @Override
        public List<BidRow> createAccumulator() {
            return new ArrayList<>();
        }

        @Override
        public List<BidRow> add(BidRow bid, List<BidRow> highest) {
            long most = highest.isEmpty() ? 0 : highest.get(0).price;
            if (bid.price > most) {
                highest.clear();
            }
            if (bid.price >= most) {
                highest.add(bid);
            }
            return highest;
        }

        @Override
        public List<BidRow> getResult(List<BidRow> highest) {
            return highest;
        }

        @Override
        public List<BidRow> merge(List<BidRow> one, List<BidRow> other) {
            other.forEach(bid -> add(bid, one));
            return one;
        }
    }

    // --- q8

    static DataStream<?> q8(DataStream<Event> events) {
        return persons(events).map(p -> Tuple3.of(p.id, p.name, p.dateTime)).returns(TUPLE(LONG, STRING, LONG))
                .coGroup(auctions(events).map(auction -> Tuple2.of(auction.seller, auction.dateTime))
                        .returns(TUPLE(LONG, LONG)))
                .where(person -> person.f0).equalTo(auction -> auction.f0)
                .window(TumblingEventTimeWindows.of(TEN_SECONDS)).apply(new NewSellers());
    }

    public static class NewSellers
            implements CoGroupFunction<Tuple3<Long, String, Long>, Tuple2<Long, Long>, Tuple3<Long, String, Long>> {
        @Override
        public void coGroup(Iterable<Tuple3<Long, String, Long>> persons, Iterable<Tuple2<Long, Long>> auctions,
                Collector<Tuple3<Long, String, Long>> out) {
            if (auctions.iterator().hasNext()) {
                persons.forEach(person -> out.collect(Tuple3.of(person.f0, person.f1, person.f2 - person.f2 % 10_000)));
            }
        }
    }

    // --- q11

    static DataStream<?> q11(DataStream<Event> events) {
        return bids(events).map(bid -> Tuple2.of(bid.bidder, bid.dateTime)).returns(TUPLE(LONG, LONG))
                .keyBy(bid -> bid.f0).window(EventTimeSessionWindows.withGap(TEN_SECONDS))
                .aggregate(new Count<Tuple2<Long, Long>>(), new WithWindow());
    }

    // --- q17

    static DataStream<?> q17(DataStream<Event> events) {
        return bids(events).map(bid -> Tuple3.of(bid.auction, bid.price, bid.dateTime))
                .returns(TUPLE(LONG, LONG, LONG))
                .keyBy(bid -> Tuple2.of(bid.f0, bid.f2 / 86_400_000), TUPLE(LONG, LONG)).process(new Statistics());
    }

    public static class BidsOfDay {
        public long auction;
        public String day;
        public long total, below_10_000, below_1_000_000, above, minPrice = Long.MAX_VALUE, maxPrice, avgPrice, sumPrice;

        public BidsOfDay() {}

        BidsOfDay(BidsOfDay other) {
            auction = other.auction;
            day = other.day;
            total = other.total;
            below_10_000 = other.below_10_000;
            below_1_000_000 = other.below_1_000_000;
            above = other.above;
            minPrice = other.minPrice;
            maxPrice = other.maxPrice;
            avgPrice = other.avgPrice;
            sumPrice = other.sumPrice;
        }
    }

    public static class Statistics extends KeyedProcessFunction<Tuple2<Long, Long>, Tuple3<Long, Long, Long>, BidsOfDay> {
        private transient ValueState<BidsOfDay> bids;

        @Override
        public void open(OpenContext context) {
            bids = getRuntimeContext().getState(new ValueStateDescriptor<>("bids", BidsOfDay.class));
        }

        @Override
        public void processElement(Tuple3<Long, Long, Long> bid, Context context, Collector<BidsOfDay> out) throws Exception {
            BidsOfDay soFar = bids.value();
            if (soFar == null) {
                soFar = new BidsOfDay();
                soFar.auction = bid.f0;
                soFar.day = LocalDate.ofEpochDay(bid.f2 / 86_400_000).toString();
            }
            long price = bid.f1;
            soFar.total++;
            soFar.below_10_000 += price < 10_000 ? 1 : 0;
            soFar.below_1_000_000 += price >= 10_000 && price < 1_000_000 ? 1 : 0;
            soFar.above += price >= 1_000_000 ? 1 : 0;
            soFar.minPrice = Math.min(soFar.minPrice, price);
            soFar.maxPrice = Math.max(soFar.maxPrice, price);
            soFar.sumPrice += price;
            soFar.avgPrice = soFar.sumPrice / soFar.total;
            bids.update(soFar);
            out.collect(new BidsOfDay(soFar));
        }
    }

    // --- q18

    static DataStream<?> q18(DataStream<Event> events) {
        return bids(events).keyBy(bid -> Tuple2.of(bid.bidder, bid.auction), TUPLE(LONG, LONG))
                .process(new Newest());
    }

    public static class Newest extends KeyedProcessFunction<Tuple2<Long, Long>, Bid, Bid> {
        private transient ValueState<Long> newest;

        @Override
        public void open(OpenContext context) {
            newest = getRuntimeContext().getState(new ValueStateDescriptor<>("newest", LONG));
        }

        @Override
        public void processElement(Bid bid, Context context, Collector<Bid> out) throws Exception {
            Long before = newest.value();
            if (before == null || before <= bid.dateTime) {
                newest.update(bid.dateTime);
                out.collect(bid);
            }
        }
    }

    // --- q19

    static DataStream<?> q19(DataStream<Event> events) {
        return bids(events).keyBy(bid -> bid.auction).process(new TopTen())
                .returns(TUPLE(LONG, POJO(Bid.class)));
    }

    public static class TopTen extends KeyedProcessFunction<Long, Bid, Tuple2<Long, Bid>> {
        private transient ValueState<List<Bid>> highest;

        @Override
        public void open(OpenContext context) {
            highest = getRuntimeContext().getState(new ValueStateDescriptor<>("highest", LIST(POJO(Bid.class))));
        }

        @Override
        public void processElement(Bid bid, Context context, Collector<Tuple2<Long, Bid>> out) throws Exception {
            List<Bid> bids = highest.value();
            if (bids == null) {
                bids = new ArrayList<>(11);
            }
            int rank = 0;
            while (rank < bids.size() && bids.get(rank).price >= bid.price) {
                rank++;
            }
            if (rank == 10) {
                return;
            }
            bids.add(rank, bid);
            if (bids.size() > 10) {
                bids.remove(10);
            }
            highest.update(bids);
            for (; rank < bids.size(); rank++) {
                out.collect(Tuple2.of(rank + 1L, bids.get(rank)));
            }
        }
    }

    // --- q20

    static DataStream<?> q20(DataStream<Event> events) {
        return auctions(events).keyBy(auction -> auction.id).connect(bids(events).keyBy(bid -> bid.auction))
                .process(new OfCategory()).returns(TUPLE(POJO(Bid.class), POJO(Auction.class)));
    }

    public static class OfCategory extends KeyedCoProcessFunction<Long, Auction, Bid, Tuple2<Bid, Auction>> {
        private transient ValueState<Auction> auction;
        private transient ValueState<Boolean> unwanted;
        private transient ListState<Bid> early;

        @Override
        public void open(OpenContext context) {
            auction = getRuntimeContext().getState(new ValueStateDescriptor<>("auction", Auction.class));
            unwanted = getRuntimeContext().getState(new ValueStateDescriptor<>("unwanted", Boolean.class));
            early = getRuntimeContext().getListState(new ListStateDescriptor<>("early", Bid.class));
        }

        @Override
        public void processElement1(Auction begun, Context context, Collector<Tuple2<Bid, Auction>> out) throws Exception {
            if (begun.category == 10) {
                for (Bid bid : early.get()) {
                    out.collect(Tuple2.of(bid, begun));
                }
                auction.update(begun);
            } else {
                unwanted.update(true);
            }
            early.clear();
        }

        @Override
        public void processElement2(Bid bid, Context context, Collector<Tuple2<Bid, Auction>> out) throws Exception {
            if (unwanted.value() != null) {
                return;
            }
            Auction known = auction.value();
            if (known != null) {
                out.collect(Tuple2.of(bid, known));
            } else {
                early.add(bid);
            }
        }
    }
}
