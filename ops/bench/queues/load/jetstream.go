package main

import (
	"context"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// Producers connect to the leader of the stream, and workers to the leader of its consumer.
type jetStream struct {
	admin jetstream.JetStream
	// The producers share one connection per server. The keys are server names.
	servers map[string]jetstream.JetStream
}

func newJetStream(addresses []string) broker {
	b := &jetStream{admin: connectJetStream(addresses[0]), servers: map[string]jetstream.JetStream{}}
	for _, address := range addresses {
		client := connectJetStream(address)
		b.servers[client.Conn().ConnectedServerName()] = client
	}
	return b
}

func connectJetStream(address string) jetstream.JetStream {
	return must(jetstream.New(must(nats.Connect(address))))
}

func (b *jetStream) create(q queue) error {
	// A cluster that is still forming does not reply.
	ctx, cancel := context.WithTimeout(background, time.Second)
	defer cancel()
	stream, err := b.admin.CreateStream(ctx, jetstream.StreamConfig{
		Name: q.name(), Retention: jetstream.WorkQueuePolicy, Storage: jetstream.FileStorage, Replicas: replicas,
	})
	if err != nil {
		return err
	}
	consumer, err := stream.CreateConsumer(ctx, jetstream.ConsumerConfig{
		Durable: group, AckPolicy: jetstream.AckExplicitPolicy, MaxAckPending: -1,
	})
	if err == nil && (stream.CachedInfo().Cluster.Leader == "" || consumer.CachedInfo().Cluster.Leader == "") {
		return fmt.Errorf("%s has no leader", q.name())
	}
	return err
}

func (b *jetStream) publisher(q queue) publisher {
	subject := q.name()
	client := b.servers[must(b.admin.Stream(background, subject)).CachedInfo().Cluster.Leader]
	return func(job []byte) error {
		_, err := client.Publish(background, subject, job)
		return err
	}
}

func (b *jetStream) work(ctx context.Context, w worker) {
	leader := must(b.admin.Consumer(background, w.queue.name(), group)).CachedInfo().Cluster.Leader
	client := connectJetStream(b.servers[leader].Conn().ConnectedAddr())
	defer client.Conn().Close()
	consumer := must(client.Consumer(background, w.queue.name(), group))
	subscription := must(consumer.Consume(func(message jetstream.Msg) {
		w.handle(message.Data())
		check(message.Ack())
	}, jetstream.PullMaxMessages(w.batch)))
	<-ctx.Done()
	closed := subscription.Closed()
	subscription.Stop()
	<-closed
	check(client.Conn().Flush())
}

func (b *jetStream) checkEmpty(q queue) error {
	stream, err := b.admin.Stream(background, q.name())
	if err != nil {
		return err
	}
	return expectNone(int(stream.CachedInfo().State.Msgs), "jobs remain in "+q.name())
}
