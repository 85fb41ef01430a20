// Writes random keys to three local Cassandra nodes at QUORUM, with a prepared statement and asynchronous requests.
//
//   java Load.java PORT CONCURRENCY KEYS VALUE_BYTES
//
// Each line of the input is a number of seconds. The program writes for that time, and prints the number of writes
// that have succeeded, the number that have failed, and the elapsed seconds.
import com.datastax.driver.core.Cluster;
import com.datastax.driver.core.ConsistencyLevel;
import com.datastax.driver.core.PreparedStatement;
import com.datastax.driver.core.Session;
import com.datastax.driver.core.SocketOptions;
import com.google.common.util.concurrent.FutureCallback;
import com.google.common.util.concurrent.Futures;
import java.nio.ByteBuffer;
import java.util.Base64;
import java.util.Scanner;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.LongAdder;
import java.util.stream.IntStream;
import java.util.stream.Stream;

public class Load {
    static final int VALUES = 4096;
    static final LongAdder succeeded = new LongAdder(), failed = new LongAdder();
    static Session session;
    static PreparedStatement insert;
    static String[] keys;
    static byte[][] values;

    // A writer has one request in flight, and sends the next request from the callback of the previous one.
    record Writer(long endNs, CountDownLatch running) implements FutureCallback<Object> {
        void write() {
            if (System.nanoTime() >= endNs) {
                running.countDown();
                return;
            }
            var random = ThreadLocalRandom.current();
            var bound = insert.bind(keys[random.nextInt(keys.length)], ByteBuffer.wrap(values[random.nextInt(VALUES)]));
            Futures.addCallback(session.executeAsync(bound), this, Runnable::run);
        }

        public void onSuccess(Object result) {
            succeeded.increment();
            write();
        }

        public void onFailure(Throwable problem) {
            System.err.println(problem);
            failed.increment();
            write();
        }
    }

    static byte[] randomValue(int length) {
        var bytes = new byte[length * 3 / 4];
        ThreadLocalRandom.current().nextBytes(bytes);
        return Base64.getEncoder().encode(bytes);
    }

    public static void main(String[] args) throws InterruptedException {
        int concurrency = Integer.parseInt(args[1]);
        keys = IntStream.range(0, Integer.parseInt(args[2])).mapToObj("user:%08d:profile"::formatted)
                   .toArray(String[]::new);
        values = Stream.generate(() -> randomValue(Integer.parseInt(args[3]))).limit(VALUES).toArray(byte[][]::new);
        try (var cluster = Cluster.builder().addContactPoint("127.0.0.1").withPort(Integer.parseInt(args[0]))
                               .withSocketOptions(new SocketOptions().setReadTimeoutMillis(60_000))
                               .withoutMetrics().withoutJMXReporting().build()) {
            session = cluster.connect();
            session.execute("CREATE KEYSPACE bench WITH replication = "
                            + "{'class': 'SimpleStrategy', 'replication_factor': 3}");
            session.execute("CREATE TABLE bench.documents (key text PRIMARY KEY, value blob)");
            insert = session.prepare("INSERT INTO bench.documents (key, value) VALUES (?, ?)")
                         .setConsistencyLevel(ConsistencyLevel.QUORUM);
            if (session.getState().getConnectedHosts().size() != 3)
                throw new IllegalStateException("the driver is not connected to all three nodes");
            for (var input = new Scanner(System.in); input.hasNext();) {
                long durationNs = input.nextInt() * 1_000_000_000L, beganNs = System.nanoTime();
                var running = new CountDownLatch(concurrency);
                for (int i = 0; i < concurrency; i++)
                    new Writer(beganNs + durationNs, running).write();
                running.await();
                System.out.println(succeeded.sumThenReset() + " " + failed.sumThenReset() + " "
                                   + (System.nanoTime() - beganNs) / 1e9);
            }
        }
    }
}
