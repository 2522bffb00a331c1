// Uses Redisson's objects, and prints one line of results for each. The argument is the server's URL.
import java.time.Duration;
import java.util.List;
import java.util.TreeMap;
import java.util.concurrent.TimeUnit;
import java.util.stream.IntStream;
import org.redisson.Redisson;
import org.redisson.api.RMapCache;
import org.redisson.api.RateType;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;

public class Main {
  public static void main(String[] args) throws Exception {
    var config = new Config();
    config.useSingleServer().setAddress(args[0]).setConnectionMinimumIdleSize(2).setTimeout(60_000);
    var client = Redisson.create(config);
    try {
      mapCache(client);
      rateLimiter(client);
      var queue = client.<String>getBlockingQueue("queue");
      client.getDelayedQueue(queue).offer("due", 50, TimeUnit.MILLISECONDS);
      System.out.println("delayed queue: " + queue.take());
      var visitors = client.<String>getHyperLogLog("visitors");
      visitors.addAll(List.of("a", "b", "a"));
      System.out.println("HyperLogLog: " + visitors.count());
      var lock = client.getLock("lock");
      System.out.println("lock: " + lock.tryLock());
      lock.unlock();
    } finally {
      client.shutdown();
    }
  }

  static void mapCache(RedissonClient client) throws Exception {
    RMapCache<String, String> cache = client.getMapCache("cache");
    cache.put("kept", "old", 1, TimeUnit.HOURS, 1, TimeUnit.HOURS);
    var previous = cache.put("kept", "new", 1, TimeUnit.HOURS);
    cache.put("expiring", "value", 50, TimeUnit.MILLISECONDS);
    while (cache.get("expiring") != null) Thread.sleep(20);
    System.out.println("map cache: " + previous + " " + new TreeMap<>(cache.readAllMap()));
  }

  static void rateLimiter(RedissonClient client) {
    var limiter = client.getRateLimiter("limiter");
    limiter.trySetRate(RateType.OVERALL, 10, Duration.ofHours(1));
    var attempts = IntStream.range(0, 50).mapToObj(i -> limiter.tryAcquireAsync().toCompletableFuture()).toList();
    System.out.println("rate limiter: " + attempts.stream().filter(attempt -> attempt.join()).count());
  }
}
