package weir;

import static weir.Checks.TIMEOUT_SECONDS;
import static weir.Checks.await;
import static weir.Checks.awaitDelivery;
import static weir.Checks.equal;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import javax.cache.Caching;
import javax.cache.configuration.MutableCacheEntryListenerConfiguration;
import javax.cache.event.CacheEntryCreatedListener;
import org.redisson.Redisson;
import org.redisson.api.RScript;
import org.redisson.api.RStream;
import org.redisson.api.RTopic;
import org.redisson.api.RedissonClient;
import org.redisson.api.map.event.EntryExpiredListener;
import org.redisson.api.options.LocalCachedMapOptions;
import org.redisson.api.stream.StreamAddArgs;
import org.redisson.api.stream.StreamCreateGroupArgs;
import org.redisson.api.stream.StreamMessageId;
import org.redisson.api.stream.StreamRangeArgs;
import org.redisson.api.stream.StreamReadGroupArgs;
import org.redisson.client.codec.StringCodec;
import org.redisson.config.Config;
import org.redisson.jcache.configuration.RedissonConfiguration;

/** Redisson reads from replicas by default, so these scenarios wait for a write to become visible. */
final class WithRedisson extends Client {
    private static final int EXPIRING_ENTRIES = 10;
    private static final int TIMED_LOCKS = 3;

    private final RedissonClient redis;

    WithRedisson(Target target, String mode, String name) {
        super(target);
        redis = connect(mode, target.database());
        subscribe("topic", target.keys(name + ":topic").stream().map(redis::getTopic).toList());
        // A separate client confines the bug that ops/lib/library_limits.py describes to this scenario.
        var sharded = mode.equals("cluster") ? connect(mode, 0) : redis;
        subscribe("sharded-topic", target.keys(name + ":sharded").stream().map(sharded::getShardedTopic).toList());
        scenarioPerShard("streams", this::streams);
        scenarioPerShard("lock", key -> lock(redis, key));
        scenarioPerShard("lock-latency", this::lockLatency);
        scenarioPerShard("semaphore", this::semaphore);
        scenarioPerShard("local-cache", this::localCache);
        // The listeners of a cache whose name has a hash tag get no events, on Redis too.
        scenario("jcache", this::jcache);
        scenario("map-cache-expiry", this::mapCacheExpiry);
        if (mode.equals("plain") && target.database() != 0) {
            // Redisson detects a sharded database, and then confirms each lock with WAIT or WAITAOF.
            var unselected = connect(mode, 0);
            scenarioPerShard("lock-in-database-0", key -> lock(unselected, key));
        }
    }

    private RedissonClient connect(String mode, int database) {
        var config = new Config();
        switch (mode) {
            case "cluster" -> config.useClusterServers().addNodeAddress(urls(target.cluster()));
            case "sentinel" -> config.useSentinelServers()
                    .setMasterName(target.masterName())
                    .setDatabase(database)
                    .addSentinelAddress(urls(target.sentinels()));
            default -> config.useSingleServer().setAddress("redis://" + target.plain()).setDatabase(database);
        }
        return Redisson.create(config);
    }

    private static String[] urls(List<String> addresses) {
        return addresses.stream().map(address -> "redis://" + address).toArray(String[]::new);
    }

    @Override
    void write(String key, String value) {
        redis.getStream(key).add(StreamAddArgs.entry("value", value));
    }

    @Override
    List<String> stored(String key) {
        RStream<String, String> stream = redis.getStream(key);
        var entries = stream.range(StreamRangeArgs.startId(StreamMessageId.MIN).endId(StreamMessageId.MAX));
        return entries.values().stream().map(fields -> fields.get("value")).toList();
    }

    /** Subscribes once, and adds a scenario which checks that the listeners still get messages. */
    private void subscribe(String scenario, List<? extends RTopic> topics) {
        Set<String> inbox = ConcurrentHashMap.newKeySet();
        topics.forEach(topic -> topic.addListener(String.class, (channel, message) -> inbox.add(message)));
        scenario(scenario, name -> {
            for (var topic : topics) {
                awaitDelivery(inbox, name + " on " + topic.getChannelNames(), topic::publish);
            }
        });
    }

    private void streams(String key) throws Exception {
        RStream<String, String> stream = redis.getStream(key);
        stream.createGroup(StreamCreateGroupArgs.name("group").makeStream());
        // Redisson has no public API for other commands than its own.
        var script = "return redis.call('XCFGSET', KEYS[1], ARGV[1], 50)";
        redis.getScript(StringCodec.INSTANCE)
                .eval(key, RScript.Mode.READ_WRITE, script, RScript.ReturnType.VALUE, List.of(key), target.streamSetting());
        var id = stream.add(StreamAddArgs.entry("value", "tea"));
        var entries = stream.readGroup("group", "a", StreamReadGroupArgs.neverDelivered().timeout(Duration.ofSeconds(1)));
        equal("entries", entries, Map.of(id, Map.of("value", "tea")));
        equal("claimed", stream.autoClaim("group", "b", 0, TimeUnit.SECONDS, id, 10).getMessages(), entries);
        equal("XACK", stream.ack("group", id), 1L);
        await("length", () -> stream.getInfo().getLength(), 1);
        await("last delivered", () -> stream.listGroups().get(0).getLastDeliveredId(), id);
        await("consumers", () -> stream.listConsumers("group").size(), 2);
    }

    /** The lease is longer than the wait, so only the message from unlock can wake the second owner in time. */
    private static void lock(RedissonClient redis, String key) throws Exception {
        var lock = redis.getLock(key);
        var otherThread = -2L;
        equal("first owner", lock.tryLock(), true);
        var waiting = lock.lockAsync(otherThread);
        equal("third owner", lock.tryLockAsync(100, -1, TimeUnit.MILLISECONDS, otherThread - 1).get(), false);
        equal("second owner before unlock", waiting.isDone(), false);
        lock.unlock();
        waiting.get(TIMEOUT_SECONDS, TimeUnit.SECONDS);
        lock.unlockAsync(otherThread).get();
    }

    /** If the server counts a replica that cannot acknowledge, every lock waits for the whole timeout. */
    private void lockLatency(String key) {
        var lock = redis.getLock(key);
        var fastestMs = Long.MAX_VALUE;
        for (var i = 0; i < TIMED_LOCKS; i++) {
            var began = System.nanoTime();
            equal("locked", lock.tryLock(), true);
            lock.unlock();
            fastestMs = Math.min(fastestMs, TimeUnit.NANOSECONDS.toMillis(System.nanoTime() - began));
        }
        if (fastestMs >= redis.getConfig().getSlavesSyncTimeout()) {
            throw new AssertionError("the fastest lock and unlock took " + fastestMs + " ms");
        }
    }

    private void semaphore(String key) {
        var semaphore = redis.getSemaphore(key);
        semaphore.trySetPermits(1);
        equal("first permit", semaphore.tryAcquire(), true);
        equal("second permit", semaphore.tryAcquire(), false);
        semaphore.release();
        equal("released permit", semaphore.tryAcquire(), true);
    }

    private void localCache(String key) throws Exception {
        var first = redis.getLocalCachedMap(LocalCachedMapOptions.name(key));
        var second = redis.getLocalCachedMap(LocalCachedMapOptions.name(key));
        first.put("drink", "tea");
        equal("cached", first.getCachedMap(), Map.of("drink", "tea"));
        equal("previous value", second.put("drink", "coffee"), "tea");
        await("cached after an update", first::getCachedMap, Map.of());
        first.destroy();
        second.destroy();
    }

    /** A put waits for as many synchronous listeners as the PUBLISH in its script has counted. */
    private void jcache(String key) {
        Set<String> created = ConcurrentHashMap.newKeySet();
        CacheEntryCreatedListener<String, String> slow = events -> {
            LockSupport.parkNanos(TimeUnit.MILLISECONDS.toNanos(100));
            events.forEach(event -> created.add(event.getKey()));
        };
        var manager = Caching.getCachingProvider().getCacheManager();
        try (var cache = manager.createCache(key, RedissonConfiguration.<String, String>fromInstance(redis))) {
            cache.registerCacheEntryListener(new MutableCacheEntryListenerConfiguration<>(() -> slow, null, false, true));
            cache.put("drink", "tea");
            equal("events when put returns", Set.copyOf(created), Set.of("drink"));
        }
    }

    /** The eviction script stops announcing entries once PUBLISH returns 0. */
    private void mapCacheExpiry(String name) throws Exception {
        Set<String> expired = ConcurrentHashMap.newKeySet();
        var caches = target.keys(name).stream().map(redis::<String, String>getMapCache).toList();
        var cleanup = new ArrayList<Runnable>();
        for (var cache : caches) {
            var id = cache.addListener((EntryExpiredListener<String, String>) event -> expired.add(event.getKey()));
            cleanup.add(() -> cache.removeListener(id));
            cleanup.add(cache::destroy);
            for (var i = 0; i < EXPIRING_ENTRIES; i++) {
                cache.fastPut(cache.getName() + i, "tea", 100, TimeUnit.MILLISECONDS);
            }
        }
        await("announced entries", expired::size, caches.size() * EXPIRING_ENTRIES);
        cleanup.forEach(Runnable::run);
    }
}
