package nexmark;

import java.lang.reflect.Field;
import java.lang.reflect.Modifier;
import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.Map;
import org.apache.flink.api.java.tuple.Tuple;
import org.apache.flink.api.java.tuple.Tuple2;

/** How many results there are, and a sum over them that does not depend on their order: the same as in `digest.rs`. */
final class Digest {
    private static Digest now;
    private final String query;
    private final Map<Long, Long> last = new HashMap<>();
    private long count;
    private long sum;
    private long hash;

    Digest(String query) {
        this.query = query;
        now = this;
    }

    static boolean add(Object result) {
        now.take(result);
        return true;
    }

    private void take(Object result) {
        if (query.equals("q4")) {
            // Two inputs come in any order: what the averages come to in the end is sure.
            Tuple2<?, ?> average = (Tuple2<?, ?>) result;
            last.put((Long) average.f0, (Long) average.f1);
        } else {
            count(result);
        }
    }

    private void count(Object result) {
        hash = 0xcbf29ce484222325L;
        hash(result);
        sum += hash;
        count++;
    }

    private void hash(Object value) {
        if (value instanceof Long number) {
            for (int shift = 0; shift < 64; shift += 8) {
                hash((byte) (number >>> shift));
            }
        } else if (value instanceof String text) {
            for (byte one : text.getBytes(StandardCharsets.UTF_8)) {
                hash(one);
            }
            hash((byte) 0xff);
        } else if (value instanceof Tuple tuple) {
            for (int i = 0; i < tuple.getArity(); i++) {
                hash((Object) tuple.getField(i));
            }
        } else {
            for (Field field : value.getClass().getDeclaredFields()) {
                if (!Modifier.isStatic(field.getModifiers())) {
                    try {
                        hash(field.get(value));
                    } catch (IllegalAccessException error) {
                        throw new IllegalStateException(error);
                    }
                }
            }
        }
    }

    private void hash(byte one) {
        hash = (hash ^ (one & 0xff)) * 0x100000001b3L;
    }

    @Override
    public String toString() {
        last.forEach((key, value) -> count(Tuple2.of(key, value)));
        last.clear();
        return count + " " + Long.toHexString(sum);
    }
}
