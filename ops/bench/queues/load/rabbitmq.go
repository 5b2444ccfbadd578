package main

import (
	"context"
	"errors"
	"log"

	amqp "github.com/rabbitmq/amqp091-go"
)

// Names for the client's positional flags.
const (
	durable    = true
	multiple   = true
	autoAck    = false
	autoDelete = false
	exclusive  = false
	global     = false
	immediate  = false
	mandatory  = false
	noLocal    = false
	noWait     = false
)

// A queue's leader is the node through which it was declared. All of its clients connect to that node.
type rabbitMQ struct {
	addresses []string
	// The producers share one connection per node.
	connections []*amqp.Connection
}

func newRabbitMQ(addresses []string) broker {
	b := &rabbitMQ{addresses: addresses}
	for _, address := range addresses {
		b.connections = append(b.connections, must(amqp.Dial("amqp://"+address)))
	}
	return b
}

func (b *rabbitMQ) leader(q queue) int { return int(q) % len(b.addresses) }

func (b *rabbitMQ) declare(q queue) (amqp.Queue, error) {
	channel := must(b.connections[b.leader(q)].Channel())
	defer channel.Close()
	return channel.QueueDeclare(q.name(), durable, autoDelete, exclusive, noWait, amqp.Table{
		"x-queue-type": "quorum", "x-quorum-initial-group-size": replicas, "x-queue-leader-locator": "client-local",
	})
}

func (b *rabbitMQ) create(q queue) error {
	_, err := b.declare(q)
	// A node that does not know the queue has failed to join the cluster.
	for _, connection := range b.connections {
		channel := must(connection.Channel())
		_, lookupErr := channel.QueueDeclarePassive(q.name(), durable, autoDelete, exclusive, noWait, nil)
		err = errors.Join(err, lookupErr, channel.Close())
	}
	return err
}

func (b *rabbitMQ) publisher(q queue) publisher {
	channel, name := must(b.connections[b.leader(q)].Channel()), q.name()
	check(channel.Confirm(noWait))
	return func(job []byte) error {
		message := amqp.Publishing{DeliveryMode: amqp.Persistent, Body: job}
		confirmation, err := channel.PublishWithDeferredConfirm("", name, mandatory, immediate, message)
		if err == nil && !confirmation.Wait() {
			return errors.New("RabbitMQ rejected a job")
		}
		return err
	}
}

func (b *rabbitMQ) work(ctx context.Context, w worker) {
	connection := must(amqp.Dial("amqp://" + b.addresses[b.leader(w.queue)]))
	defer connection.Close()
	channel := must(connection.Channel())
	defer channel.Close()
	check(channel.Qos(w.batch, 0, global))
	deliveries := must(channel.ConsumeWithContext(ctx, w.queue.name(), w.name, autoAck, exclusive, noLocal, noWait, nil))

	// The client's channel is unbuffered, so it cannot show whether more jobs have arrived.
	arrived := make(chan amqp.Delivery, w.batch)
	go func() {
		defer close(arrived)
		for delivery := range deliveries {
			arrived <- delivery
		}
	}()
	for delivery := range arrived {
		w.handle(delivery.Body)
		if len(arrived) == 0 {
			check(delivery.Ack(multiple))
		}
	}
	if ctx.Err() == nil {
		log.Fatalf("RabbitMQ closed the channel of %s", w.name)
	}
}

func (b *rabbitMQ) checkEmpty(q queue) error {
	state, err := b.declare(q)
	return errors.Join(err, expectNone(state.Messages, "jobs remain in "+q.name()))
}
