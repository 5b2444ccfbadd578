//go:build all

package main

import (
	"context"
	"time"
)

// Longer than a run, so that only an invalidation can refresh a cached value.
const cacheTTL = time.Hour

// rueidis and its fork valkey-go have the same API with distinct types.
type cachingLibrary interface {
	do(command, key string, arguments ...string) reply
	cachedGet(key string) reply
	// readGroup returns the ID and the fields of the next entry.
	readGroup(key string) (string, map[string]string)
	createGroup(key string) error
	streamLength(key string) int64
	script(source, key string) reply
	// receive subscribes to a sharded channel until the context is cancelled.
	receive(ctx context.Context, channel string, messages *inbox) error
}

type reply interface {
	Error() error
	ToString() (string, error)
	AsInt64() (int64, error)
	AsStrSlice() ([]string, error)
	IsCacheHit() bool
}

type cachingClient struct {
	cachingLibrary
	// These stay in the cache from one phase to the next.
	cachedKeys []string
}

func (c cachingClient) scenarios() []scenario {
	return []scenario{
		{"streams", c.streams}, {"script", c.scripts}, {"cache", c.cache}, {"sharded-topic", c.shardedTopic},
	}
}

func (c cachingClient) write(key, value string) error {
	return c.do("RPUSH", key, value).Error()
}

func (c cachingClient) stored(key string) []string {
	return must(c.do("LRANGE", key, "0", "-1").AsStrSlice())
}

func (c cachingClient) streams(name string) {
	for _, key := range keys(name) {
		check(c.createGroup(key))
		check(c.do("XCFGSET", key, target.StreamSetting, "50").Error())
		check(c.do("XADD", key, "*", "value", "tea").Error())
		id, fields := c.readGroup(key)
		equal("entry", fields["value"], "tea")
		equal("XACK", must(c.do("XACK", key, "group", id).AsInt64()), 1)
		equal("length", c.streamLength(key), 1)
	}
}

func (c cachingClient) scripts(name string) {
	for _, key := range keys(name) {
		equal("reply", must(c.script("return redis.call('INCRBY', KEYS[1], 7) -- "+name, key).AsInt64()), 7)
	}
}

func (c cachingClient) cache(name string) {
	for _, key := range c.cachedKeys {
		for _, value := range []string{name + ":first", name + ":second"} {
			check(c.do("SET", key, value).Error())
			await("the invalidation of "+key, func() bool { return must(c.cachedGet(key).ToString()) == value })
			await("a cache hit for "+key, func() bool { return c.cachedGet(key).IsCacheHit() })
		}
	}
}

func (c cachingClient) shardedTopic(name string) {
	subscribed, cancel := context.WithCancel(ctx)
	defer cancel()
	for _, channel := range keys(name) {
		var messages inbox
		failed := make(chan error, 1)
		go func() { failed <- c.receive(subscribed, channel, &messages) }()
		messages.awaitDelivery(channel, func() error {
			select {
			case err := <-failed:
				return err
			default:
				return c.do("SPUBLISH", channel, channel).Error()
			}
		})
	}
}
