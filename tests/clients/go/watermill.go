//go:build all

package main

import (
	"github.com/ThreeDotsLabs/watermill-redisstream/pkg/redisstream"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/redis/go-redis/v9"
)

func init() { libraries["watermill"] = newWatermill }

// A publisher and a consumer group, with a topic on each shard.
type watermillApp struct {
	redis     redis.UniversalClient
	publisher *redisstream.Publisher
	topics    []string
	handled   inbox
}

func newWatermill(mode, name string) client {
	w := &watermillApp{redis: connectGoRedis(mode), topics: keys(name)}
	w.publisher = must(redisstream.NewPublisher(redisstream.PublisherConfig{Client: w.redis}, nil))
	subscriber := must(redisstream.NewSubscriber(redisstream.SubscriberConfig{Client: w.redis, ConsumerGroup: "group"}, nil))
	for _, topic := range w.topics {
		go w.consume(must(subscriber.Subscribe(ctx, topic)))
	}
	return w
}

// consume rejects the first delivery of each message.
func (w *watermillApp) consume(deliveries <-chan *message.Message) {
	seen := map[string]bool{}
	for delivery := range deliveries {
		if seen[delivery.UUID] {
			w.handled.add(string(delivery.Payload))
			delivery.Ack()
		} else {
			seen[delivery.UUID] = true
			delivery.Nack()
		}
	}
}

func (w *watermillApp) scenarios() []scenario {
	return []scenario{{"consumer-group", w.consumerGroup}}
}

func (w *watermillApp) write(key, value string) error {
	return w.publisher.Publish(w.topics[tagIndex(key)], message.NewMessage(value, []byte(value)))
}

func (w *watermillApp) stored(string) []string {
	return w.handled.all()
}

func (w *watermillApp) consumerGroup(name string) {
	for i, key := range keys(name) {
		check(w.write(key, key))
		await("the message "+key, func() bool { return w.handled.has(key) })
		id := must(w.redis.XRevRangeN(ctx, w.topics[i], "+", "-", 1).Result())[0].ID
		pending := redis.XPendingExtArgs{Stream: w.topics[i], Group: "group", Start: id, End: id, Count: 1}
		await("its XACK", func() bool { return len(must(w.redis.XPendingExt(ctx, &pending).Result())) == 0 })
	}
}
