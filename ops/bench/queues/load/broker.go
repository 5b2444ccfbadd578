package main

import (
	"context"
	"fmt"
)

// A broker is the client side of one system. Its methods may be called concurrently.
type broker interface {
	// create makes a queue with three replicas, unless it exists. It may fail while the cluster is forming.
	create(q queue) error
	publisher(q queue) publisher
	// work takes, handles and acknowledges jobs until the context is cancelled.
	work(ctx context.Context, w worker)
	// checkEmpty fails if the queue has unfinished jobs. It is called after the workers have stopped.
	checkEmpty(q queue) error
}

// A publisher sends one job, and returns once the broker has confirmed it.
type publisher func(job []byte) error

type worker struct {
	name   string
	queue  queue
	batch  int
	handle func(job []byte)
}

// Queues are numbered from 0.
type queue int

func (q queue) name() string { return fmt.Sprintf("jobs-%d", q) }

const (
	group    = "workers"
	replicas = 3
)

var background = context.Background()

var clients = map[string]func(addresses []string) broker{
	"xtake-pipelined":       func(a []string) broker { return newWeir(a, xtake{}, pipelined) },
	"xtake-sequential":      func(a []string) broker { return newWeir(a, xtake{}, sequential) },
	"xreadgroup-pipelined":  func(a []string) broker { return newWeir(a, xreadgroup{}, pipelined) },
	"xreadgroup-sequential": func(a []string) broker { return newWeir(a, xreadgroup{}, sequential) },
	"rabbitmq":              newRabbitMQ,
	"jetstream":             newJetStream,
	"kafka":                 func(a []string) broker { return newKafka(a, kafkaNoSync) },
	"kafka-sync":            func(a []string) broker { return newKafka(a, kafkaSync) },
}
