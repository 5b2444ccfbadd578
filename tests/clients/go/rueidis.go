//go:build all

package main

import (
	"context"
	"slices"

	"github.com/redis/rueidis"
)

func init() {
	libraries["rueidis"] = func(mode, name string) client {
		options := rueidis.ClientOption{InitAddress: []string{target.Plain}, SelectDB: target.Database}
		switch mode {
		case "cluster":
			options = rueidis.ClientOption{InitAddress: slices.Clone(target.Cluster)}
		case "sentinel":
			options.InitAddress, options.Sentinel.MasterSet = slices.Clone(target.Sentinels), target.MasterName
		}
		return cachingClient{rueidisAdapter{must(rueidis.NewClient(options))}, keys(name)}
	}
}

type rueidisAdapter struct{ rueidis.Client }

func (c rueidisAdapter) do(command, key string, arguments ...string) reply {
	return c.Do(ctx, c.B().Arbitrary(command).Keys(key).Args(arguments...).Build())
}

func (c rueidisAdapter) cachedGet(key string) reply {
	return c.DoCache(ctx, c.B().Get().Key(key).Cache(), cacheTTL)
}

func (c rueidisAdapter) readGroup(key string) (string, map[string]string) {
	read := c.B().Xreadgroup().Group("group", "a").Block(1000).Streams().Key(key).Id(">").Build()
	entry := must(c.Do(ctx, read).AsXRead())[key][0]
	return entry.ID, entry.FieldValues
}

func (c rueidisAdapter) createGroup(key string) error {
	return c.Do(ctx, c.B().XgroupCreate().Key(key).Group("group").Id("0").Mkstream().Build()).Error()
}

func (c rueidisAdapter) streamLength(key string) int64 {
	length := must(c.Do(ctx, c.B().XinfoStream().Key(key).Build()).AsMap())["length"]
	return must(length.AsInt64())
}

func (c rueidisAdapter) script(source, key string) reply {
	return rueidis.NewLuaScript(source).Exec(ctx, c.Client, []string{key}, nil)
}

func (c rueidisAdapter) receive(ctx context.Context, channel string, messages *inbox) error {
	subscribe := c.B().Ssubscribe().Channel(channel).Build()
	return c.Receive(ctx, subscribe, func(message rueidis.PubSubMessage) { messages.add(message.Message) })
}
