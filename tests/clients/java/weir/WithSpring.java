package weir;

import static java.nio.charset.StandardCharsets.UTF_8;
import static weir.Checks.await;
import static weir.Checks.awaitDelivery;
import static weir.Checks.equal;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.springframework.data.domain.Range;
import org.springframework.data.redis.cache.RedisCacheManager;
import org.springframework.data.redis.connection.RedisClusterConfiguration;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.data.redis.connection.stream.Consumer;
import org.springframework.data.redis.connection.stream.ReadOffset;
import org.springframework.data.redis.connection.stream.StreamOffset;
import org.springframework.data.redis.core.RedisCallback;
import org.springframework.data.redis.core.RedisTemplate;
import org.springframework.data.redis.core.StringRedisTemplate;
import org.springframework.data.redis.listener.ChannelTopic;
import org.springframework.data.redis.listener.RedisMessageListenerContainer;
import org.springframework.data.redis.serializer.RedisSerializer;
import org.springframework.data.redis.stream.StreamMessageListenerContainer;
import org.springframework.session.Session;
import org.springframework.session.SessionRepository;
import org.springframework.session.data.redis.RedisIndexedSessionRepository;
import org.springframework.session.data.redis.RedisSessionRepository;
import org.springframework.session.data.redis.config.ConfigureNotifyKeyspaceEventsAction;
import org.springframework.session.events.SessionDeletedEvent;
import org.springframework.session.events.SessionExpiredEvent;

/** Spring Data Redis and Spring Session, on their default driver, Lettuce. */
final class WithSpring extends Client {
    private final LettuceConnectionFactory factory;
    private final StringRedisTemplate redis;
    private final RedisTemplate<String, Object> objects = new RedisTemplate<>();
    private final RedisMessageListenerContainer listeners = new RedisMessageListenerContainer();

    WithSpring(Target target, String mode, String name) {
        super(target);
        factory = mode.equals("cluster")
                ? new LettuceConnectionFactory(new RedisClusterConfiguration(target.cluster()))
                : new LettuceConnectionFactory(LettuceConnectionFactory.createRedisConfiguration(WithLettuce.url(target, mode)));
        factory.afterPropertiesSet();
        redis = new StringRedisTemplate(factory);
        objects.setConnectionFactory(factory);
        objects.setKeySerializer(RedisSerializer.string());
        objects.setHashKeySerializer(RedisSerializer.string());
        objects.afterPropertiesSet();
        subscribe(name);
        scenarioPerShard("streams", this::streams);
        scenario("cache-clear", this::cacheClear);
        scenario("session", unused -> session(new RedisSessionRepository(objects)));
        // In a cluster, the indexed repository gets the keyspace events of one node only.
        if (!mode.equals("cluster")) {
            scenario("indexed-session", this::indexedSession);
        }
    }

    @Override
    void write(String key, String value) {
        redis.opsForStream().add(key, Map.of("value", value));
    }

    @Override
    List<String> stored(String key) {
        var entries = redis.<String, String>opsForStream().range(key, Range.unbounded());
        return entries.stream().map(entry -> entry.getValue().get("value")).toList();
    }

    private void subscribe(String channel) {
        Set<String> inbox = ConcurrentHashMap.newKeySet();
        listeners.setConnectionFactory(factory);
        listeners.addMessageListener(
                (message, pattern) -> inbox.add(new String(message.getBody(), UTF_8)), new ChannelTopic(channel));
        listeners.afterPropertiesSet();
        listeners.start();
        scenario("topic", name -> awaitDelivery(inbox, name, message -> redis.convertAndSend(channel, message)));
    }

    private void streams(String key) throws Exception {
        var streams = redis.opsForStream();
        streams.createGroup(key, ReadOffset.from("0"), "group");
        byte[][] setting = {key.getBytes(UTF_8), target.streamSetting().getBytes(UTF_8), "50".getBytes(UTF_8)};
        redis.execute((RedisCallback<Object>) connection -> connection.execute("XCFGSET", setting));
        var acknowledged = new ConcurrentHashMap<String, Long>();
        var container = StreamMessageListenerContainer.create(factory);
        container.receive(
                Consumer.from("group", "a"),
                StreamOffset.create(key, ReadOffset.lastConsumed()),
                entry -> acknowledged.put(entry.getValue().get("value"), streams.acknowledge("group", entry)));
        container.start();
        try {
            write(key, "tea");
            await("acknowledged", () -> acknowledged, Map.of("tea", 1L));
        } finally {
            container.stop();
        }
        equal("length", streams.info(key).streamLength(), 1L);
        equal("pending", streams.groups(key).get(0).pendingCount(), 0L);
    }

    /** Both put and clear are asynchronous. */
    private void cacheClear(String name) throws Exception {
        var cache = RedisCacheManager.create(factory).getCache(name);
        var keys = target.keys("entry");
        keys.forEach(key -> cache.put(key, "tea"));
        await("entries", () -> keys.stream().filter(key -> cache.get(key) != null).toList(), keys);
        cache.clear();
        await("entries after clear", () -> keys.stream().filter(key -> cache.get(key) != null).toList(), List.of());
    }

    /** A login changes the session's ID, which renames keys across slots. */
    private static <S extends Session> void session(SessionRepository<S> repository) {
        var session = repository.createSession();
        session.setAttribute("drink", "tea");
        repository.save(session);
        var oldId = session.getId();
        var newId = session.changeSessionId();
        repository.save(session);
        equal("old ID", repository.findById(oldId), null);
        equal("attribute", repository.findById(newId).getAttribute("drink"), "tea");
        repository.deleteById(newId);
        equal("deleted session", repository.findById(newId), null);
    }

    /** Sets the repository up as EnableRedisIndexedHttpSession does when an application starts. */
    private void indexedSession(String name) throws Exception {
        try (var connection = factory.getConnection()) {
            new ConfigureNotifyKeyspaceEventsAction().configure(connection);
        }
        Set<Class<?>> events = ConcurrentHashMap.newKeySet();
        var repository = new RedisIndexedSessionRepository(objects);
        repository.setDatabase(target.database());
        repository.setRedisKeyNamespace(name);
        repository.setApplicationEventPublisher(event -> events.add(event.getClass()));
        listeners.addMessageListener(repository, List.of(
                new ChannelTopic(repository.getSessionDeletedChannel()),
                new ChannelTopic(repository.getSessionExpiredChannel())));
        session(repository);

        var session = repository.createSession();
        session.setAttribute(RedisIndexedSessionRepository.PRINCIPAL_NAME_INDEX_NAME, "ada");
        repository.save(session);
        equal("sessions of a user", repository.findByPrincipalName("ada").keySet(), Set.of(session.getId()));
        session.setMaxInactiveInterval(Duration.ofSeconds(1));
        repository.save(session);
        await("events", () -> events, Set.of(SessionDeletedEvent.class, SessionExpiredEvent.class));
    }
}
