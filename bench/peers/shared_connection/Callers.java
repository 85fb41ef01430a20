// Many callers share one connection of Lettuce. callers.js describes the calls, the input and the output.
//
//   java Callers.java CALLERS KEYS
import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisURI;
import io.lettuce.core.ScriptOutputType;
import io.lettuce.core.api.async.RedisAsyncCommands;
import java.util.Scanner;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;
import java.util.concurrent.ThreadLocalRandom;

public class Callers {
    static final String VALUE = "v".repeat(100);
    static final String RATE_LIMIT =
        "local n = redis.call('INCR', KEYS[1]) if n == 1 then redis.call('EXPIRE', KEYS[1], 600) end return n";
    // One thread sends all commands, so that no command of another caller falls into a transaction.
    static final Executor sender = Executors.newSingleThreadExecutor();
    static int callers, keys;

    final RedisAsyncCommands<String, String> redis;
    final String script;
    final CountDownLatch running = new CountDownLatch(callers);
    long deadline, calls;

    Callers(RedisAsyncCommands<String, String> redis) throws Exception {
        this.redis = redis;
        script = redis.scriptLoad(RATE_LIMIT).get();
    }

    CompletionStage<?> call() {
        ThreadLocalRandom random = ThreadLocalRandom.current();
        String user = "user:" + Integer.toString(100_000_000 + random.nextInt(keys)).substring(1);
        switch (random.nextInt(4)) {
        case 0:
            redis.multi();
            CompletionStage<?> set = redis.set(user + ":profile", VALUE), incr = redis.incr(user + ":version");
            return redis.exec().thenCompose(result -> set).thenCompose(result -> incr);
        case 1:
            return redis.evalsha(script, ScriptOutputType.INTEGER, user + ":limiter");
        default:
            return redis.get(user + ":profile");
        }
    }

    void repeat() {
        if (System.nanoTime() - deadline >= 0) {
            running.countDown();
            return;
        }
        call().whenCompleteAsync((reply, error) -> {
            if (error != null) {
                error.printStackTrace();
                System.exit(1);
            }
            calls++;
            repeat();
        }, sender);
    }

    double measure(int seconds) throws InterruptedException {
        long began = System.nanoTime();
        deadline = began + seconds * 1_000_000_000L;
        for (int i = 0; i < callers; i++)
            sender.execute(this::repeat);
        running.await();
        return calls * 1e9 / (System.nanoTime() - began);
    }

    public static void main(String[] arguments) throws Exception {
        callers = Integer.parseInt(arguments[0]);
        keys = Integer.parseInt(arguments[1]);
        RedisClient client = RedisClient.create();
        for (Scanner input = new Scanner(System.in); input.hasNextInt();) {
            try (var connection = client.connect(RedisURI.create("127.0.0.1", input.nextInt()))) {
                System.out.println(new Callers(connection.async()).measure(input.nextInt()));
            }
        }
        System.exit(0);
    }
}
