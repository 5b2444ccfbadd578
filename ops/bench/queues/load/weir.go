package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/redis/go-redis/v9"
)

// An ackMode says whether a worker waits for the reply to an acknowledgement before it asks for more jobs.
type ackMode int

const (
	sequential ackMode = iota
	pipelined
)

// One hash tag in each third of the slots, which spreads the queues evenly over three shards.
var hashTags = []string{"b", "c", "a"}

type weir struct {
	addresses []string
	commands  workerCommands
	mode      ackMode
	admin     *redis.ClusterClient
}

func newWeir(addresses []string, commands workerCommands, mode ackMode) broker {
	b := &weir{addresses: addresses, commands: commands, mode: mode}
	b.admin = b.connect()
	return b
}

// Each producer and worker has its own client, because the default pool is too small for all of them.
func (b *weir) connect() *redis.ClusterClient {
	return redis.NewClusterClient(&redis.ClusterOptions{Addrs: slices.Clone(b.addresses)})
}

func streamKey(q queue) string {
	return fmt.Sprintf("{%s}%s", hashTags[int(q)%len(hashTags)], q.name())
}

func (b *weir) create(q queue) error {
	key := streamKey(q)
	err := b.admin.XGroupCreateMkStream(background, key, group, "0").Err()
	if err != nil && !redis.HasErrorPrefix(err, "BUSYGROUP") {
		return err
	}
	return errors.Join(
		b.admin.Do(background, "XGROUP", "POLICY", key, group, "ACKWAIT", 30_000).Err(),
		b.admin.Do(background, "XCFGSET", key, "RETAIN-UNACKED", "yes").Err(),
	)
}

func (b *weir) publisher(q queue) publisher {
	client, key := b.connect(), streamKey(q)
	return func(job []byte) error {
		return client.XAdd(background, &redis.XAddArgs{Stream: key, Values: []any{"job", job}}).Err()
	}
}

func (b *weir) work(ctx context.Context, w worker) {
	client, key := b.connect(), streamKey(w.queue)
	// Only closing the client interrupts a blocked read. The last acknowledgements must arrive before that.
	context.AfterFunc(ctx, func() {
		eventually(func() error { return b.checkEmpty(w.queue) })
		client.Close()
	})
	var finished []any
	for {
		take := b.commands.take(key, w)
		err := b.exchange(client, key, finished, take)
		switch {
		case errors.Is(err, redis.Nil):
			finished = nil
		case err != nil && ctx.Err() != nil:
			return
		default:
			check(err)
			finished = b.commands.handle(take, w)
		}
	}
}

// exchange acknowledges the finished jobs and runs the next take.
func (b *weir) exchange(client *redis.ClusterClient, key string, finished []any, take redis.Cmder) error {
	if len(finished) == 0 {
		return client.Process(background, take)
	}
	acknowledge := b.commands.acknowledge(key, finished)
	if b.mode == pipelined {
		_, err := client.Pipelined(background, func(pipeline redis.Pipeliner) error {
			return pipeline.BatchProcess(background, acknowledge, take)
		})
		return err
	}
	if err := client.Process(background, acknowledge); err != nil {
		return err
	}
	return client.Process(background, take)
}

func (b *weir) checkEmpty(q queue) error {
	length, err := b.admin.XLen(background, streamKey(q)).Result()
	return errors.Join(err, expectNone(int(length), "jobs remain in "+q.name()))
}
