package main

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

func init() {
	// The same code, built with go.mod or with newest.mod.
	libraries["go-redis"], libraries["go-redis-newest"] = newGoRedis, newGoRedis
}

type goRedis struct {
	redis.UniversalClient
	channel  string
	messages inbox
	// By address. These have also written to shards that their node no longer leads.
	connections map[string]*redis.Conn
	// By channel. These were opened while the leader was down, and must survive its return.
	subscriptions map[string]*redis.PubSub
}

func connectGoRedis(mode string) redis.UniversalClient {
	switch mode {
	case "cluster":
		return redis.NewClusterClient(&redis.ClusterOptions{Addrs: slices.Clone(target.Cluster)})
	case "sentinel":
		return redis.NewFailoverClient(&redis.FailoverOptions{
			MasterName: target.MasterName, SentinelAddrs: target.Sentinels, DB: target.Database,
		})
	default:
		return redis.NewClient(&redis.Options{Addr: target.Plain, DB: target.Database})
	}
}

func newGoRedis(mode, name string) client {
	g := &goRedis{UniversalClient: connectGoRedis(mode), channel: name, subscriptions: map[string]*redis.PubSub{}}
	subscription := g.Subscribe(ctx, g.channel)
	must(subscription.ReceiveTimeout(ctx, timeout))
	go func() {
		for message := range subscription.Channel() {
			g.messages.add(message.Payload)
		}
	}()
	return g
}

func (g *goRedis) scenarios() []scenario {
	all := []scenario{
		{"streams", g.streams}, {"stream-settings", g.streamSettings}, {"transaction", g.transaction},
		{"script", g.script}, {"scan", g.scan}, {"wait", g.wait}, {"topic", g.topic}, {"sharded-topic", g.shardedTopic},
	}
	if g.cluster() != nil {
		all = append(all, scenario{"each-shard", g.eachShard})
	}
	if target.Receipts {
		all = append(all, g.onQueues("receipts", queue.receipts), g.onQueues("guarded-script", queue.guardedScript),
			g.onQueues("guarded-transaction", queue.guardedTransaction))
	}
	return all
}

func (g *goRedis) write(key, value string) error {
	return g.XAdd(ctx, &redis.XAddArgs{Stream: key, Values: []string{"value", value}}).Err()
}

func (g *goRedis) stored(key string) (values []string) {
	for _, entry := range must(g.XRange(ctx, key, "-", "+").Result()) {
		values = append(values, entry.Values["value"].(string))
	}
	return values
}

// cluster returns nil in the other modes.
func (g *goRedis) cluster() *redis.ClusterClient {
	cluster, _ := g.UniversalClient.(*redis.ClusterClient)
	return cluster
}

func (g *goRedis) streams(name string) {
	for _, key := range keys(name) {
		check(g.XGroupCreateMkStream(ctx, key, "group", "0").Err())
		check(g.write(key, "tea"))
		read := redis.XReadGroupArgs{Group: "group", Consumer: "a", Streams: []string{key, ">"}, Block: time.Second}
		entries := must(g.XReadGroup(ctx, &read).Result())[0].Messages
		equal("entry", entries[0].Values["value"], "tea")
		claim := redis.XAutoClaimArgs{Stream: key, Group: "group", Consumer: "b", Start: "0"}
		claimed, _, err := g.XAutoClaim(ctx, &claim).Result()
		equal("claimed", must(claimed, err), entries)
		equal("pending", must(g.XPending(ctx, key, "group").Result()).Consumers, map[string]int64{"b": 1})
		equal("consumers", len(must(g.XInfoConsumers(ctx, key, "group").Result())), 2)
		equal("XACK", must(g.XAck(ctx, key, "group", entries[0].ID).Result()), 1)
		equal("last delivered", must(g.XInfoGroups(ctx, key).Result())[0].LastDeliveredID, entries[0].ID)
	}
}

// The stream has no group: version 9.18 cannot parse a group in XINFO STREAM FULL of Redis 8.8.
func (g *goRedis) streamSettings(name string) {
	for _, key := range keys(name) {
		check(g.write(key, "tea"))
		equal("XCFGSET", must(g.Do(ctx, "XCFGSET", key, target.StreamSetting, 50).Text()), "OK")
		equal("length", must(g.XInfoStream(ctx, key).Result()).Length, 1)
		equal("entries", len(must(g.XInfoStreamFull(ctx, key, 10).Result()).Entries), 1)
	}
}

func (g *goRedis) transaction(name string) {
	for _, key := range keys(name) {
		increment := func(tx *redis.Tx) error {
			_, err := tx.TxPipelined(ctx, func(queue redis.Pipeliner) error { return queue.Incr(ctx, key).Err() })
			return err
		}
		conflict := func(tx *redis.Tx) error {
			check(g.IncrBy(ctx, key, 10).Err())
			return increment(tx)
		}
		check(g.Watch(ctx, increment, key))
		equal[error]("EXEC after a conflict", g.Watch(ctx, conflict, key), redis.TxFailedErr)
		equal("counter", must(g.Get(ctx, key).Int()), 11)
	}
}

func (g *goRedis) script(name string) {
	script := redis.NewScript("return redis.call('INCRBY', KEYS[1], ARGV[1]) -- " + name)
	check(script.Load(ctx, g.UniversalClient).Err())
	for _, key := range keys(name) {
		equal("EVALSHA", must(script.EvalSha(ctx, g.UniversalClient, []string{key}, 7).Int()), 7)
	}
}

func (g *goRedis) scan(name string) {
	pipeline := g.Pipeline()
	for _, key := range keys(name) {
		pipeline.Set(ctx, key, "tea", 0)
	}
	must(pipeline.Exec(ctx))
	var found inbox
	scanNode := func(ctx context.Context, node *redis.Client) error {
		cursor := node.Scan(ctx, 0, name+":*", 1000).Iterator()
		for cursor.Next(ctx) {
			found.add(cursor.Val())
		}
		return cursor.Err()
	}
	if g.cluster() != nil {
		check(g.cluster().ForEachMaster(ctx, scanNode))
	} else {
		check(scanNode(ctx, g.UniversalClient.(*redis.Client)))
	}
	sameElements("keys", found.all(), keys(name))
}

func (g *goRedis) wait(name string) {
	previous := g.connections
	g.connections = map[string]*redis.Conn{}
	for _, key := range keys(name) {
		pipeline := g.Pipeline()
		if g.cluster() != nil {
			node := must(g.cluster().MasterForKey(ctx, key))
			address := node.Options().Addr
			g.connections[address] = cmp.Or(g.connections[address], previous[address], node.Conn())
			pipeline = g.connections[address].Pipeline()
		}
		pipeline.Set(ctx, key, "tea", 0)
		replicas := pipeline.Do(ctx, "WAIT", 1, 2000)
		must(pipeline.Exec(ctx))
		equal("WAIT counts a replica", must(replicas.Int()) >= 1, true)
	}
}

func (g *goRedis) topic(name string) {
	g.messages.awaitDelivery(name, func() error { return g.Publish(ctx, g.channel, name).Err() })
}

func (g *goRedis) shardedTopic(name string) {
	for _, channel := range keys(name) {
		channels := []string{channel}
		if g.cluster() == nil {
			channels = append(channels, name)
		}
		subscription := g.SSubscribe(ctx, channels...)
		g.subscriptions[channel] = subscription
		for range channels {
			must(subscription.ReceiveTimeout(ctx, timeout))
		}
	}
	for channel, subscription := range g.subscriptions {
		check(g.SPublish(ctx, channel, "tea").Err())
		equal("message", must(subscription.ReceiveTimeout(ctx, timeout)).(*redis.Message).Payload, "tea")
		if !strings.Contains(name, ":down:") {
			check(subscription.Close())
			delete(g.subscriptions, channel)
		}
	}
}

func (g *goRedis) eachShard(string) {
	var visited inbox
	check(g.cluster().ForEachShard(ctx, func(ctx context.Context, node *redis.Client) error {
		visited.add(node.Options().Addr)
		return node.Ping(ctx).Err()
	}))
	distinct := slices.Compact(slices.Sorted(slices.Values(visited.all())))
	equal("several nodes", len(distinct) > 1, true)
	sameElements("visited nodes", visited.all(), distinct)
}
