//go:build all

package main

import (
	"context"
	"slices"

	"github.com/valkey-io/valkey-go"
)

func init() {
	libraries["valkey-go"] = func(mode, name string) client {
		options := valkey.ClientOption{InitAddress: []string{target.Plain}, SelectDB: target.Database}
		switch mode {
		case "cluster":
			options = valkey.ClientOption{InitAddress: slices.Clone(target.Cluster)}
		case "sentinel":
			options.InitAddress, options.Sentinel.MasterSet = slices.Clone(target.Sentinels), target.MasterName
		}
		return cachingClient{valkeyAdapter{must(valkey.NewClient(options))}, keys(name)}
	}
}

type valkeyAdapter struct{ valkey.Client }

func (c valkeyAdapter) do(command, key string, arguments ...string) reply {
	return c.Do(ctx, c.B().Arbitrary(command).Keys(key).Args(arguments...).Build())
}

func (c valkeyAdapter) cachedGet(key string) reply {
	return c.DoCache(ctx, c.B().Get().Key(key).Cache(), cacheTTL)
}

func (c valkeyAdapter) readGroup(key string) (string, map[string]string) {
	read := c.B().Xreadgroup().Group("group", "a").Block(1000).Streams().Key(key).Id(">").Build()
	entry := must(c.Do(ctx, read).AsXRead())[key][0]
	return entry.ID, entry.FieldValues
}

func (c valkeyAdapter) createGroup(key string) error {
	return c.Do(ctx, c.B().XgroupCreate().Key(key).Group("group").Id("0").Mkstream().Build()).Error()
}

func (c valkeyAdapter) streamLength(key string) int64 {
	length := must(c.Do(ctx, c.B().XinfoStream().Key(key).Build()).AsMap())["length"]
	return must(length.AsInt64())
}

func (c valkeyAdapter) script(source, key string) reply {
	return valkey.NewLuaScript(source).Exec(ctx, c.Client, []string{key}, nil)
}

func (c valkeyAdapter) receive(ctx context.Context, channel string, messages *inbox) error {
	subscribe := c.B().Ssubscribe().Channel(channel).Build()
	return c.Receive(ctx, subscribe, func(message valkey.PubSubMessage) { messages.add(message.Message) })
}
