package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const partitions = 1

type kafkaSettings struct {
	flushInterval int64
	// If the producer lingers for less time than a request takes, it sends tiny batches and throughput collapses.
	linger time.Duration
}

var (
	kafkaSync   = kafkaSettings{flushInterval: 1, linger: 5 * time.Millisecond}
	kafkaNoSync = kafkaSettings{flushInterval: math.MaxInt64, linger: 2 * time.Millisecond}
)

// A queue is a topic and a share group of the same name.
type kafka struct {
	seeds kgo.Opt
	// The producers share one client, which batches their jobs.
	client *kgo.Client
	admin  *kadm.Client
}

// newKafka also sets the brokers' flush interval, so that one warm cluster can serve both settings.
func newKafka(addresses []string, settings kafkaSettings) broker {
	seeds := kgo.SeedBrokers(addresses...)
	client := must(kgo.NewClient(seeds, kgo.ProducerLinger(settings.linger)))
	b := &kafka{seeds: seeds, client: client, admin: kadm.NewClient(client)}
	eventually(func() error {
		const allBrokers = ""
		interval := fmt.Sprint(settings.flushInterval)
		return b.configure(kmsg.ConfigResourceTypeBroker, allBrokers, "log.flush.interval.messages", interval)
	})
	return b
}

func (b *kafka) create(q queue) error {
	// By default, a new share group skips the jobs that were published before its first fetch.
	if err := b.configure(kmsg.ConfigResourceTypeGroupConfig, q.name(), "share.auto.offset.reset", "earliest"); err != nil {
		return err
	}
	_, err := b.admin.CreateTopic(background, partitions, replicas, nil, q.name())
	if errors.Is(err, kerr.TopicAlreadyExists) {
		return nil
	}
	return err
}

func (b *kafka) configure(kind kmsg.ConfigResourceType, resource, setting, value string) error {
	request := kmsg.NewPtrIncrementalAlterConfigsRequest()
	request.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kind,
		ResourceName: resource,
		Configs:      []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: setting, Value: &value}},
	}}
	response, err := request.RequestWith(background, b.client)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(response.Resources[0].ErrorCode)
}

func (b *kafka) publisher(q queue) publisher {
	topic, confirmed := q.name(), make(chan error, 1)
	return func(job []byte) error {
		// ProduceSync would not linger.
		b.client.Produce(background, &kgo.Record{Topic: topic, Value: job}, func(_ *kgo.Record, err error) { confirmed <- err })
		return <-confirmed
	}
}

func (b *kafka) work(ctx context.Context, w worker) {
	name := w.queue.name()
	client := must(kgo.NewClient(b.seeds, kgo.ConsumeTopics(name), kgo.ShareGroup(name),
		kgo.ShareMaxRecords(int32(w.batch)), kgo.ShareMaxRecordsStrict()))
	defer client.Close()
	for ctx.Err() == nil {
		fetches := client.PollFetches(ctx)
		if ctx.Err() == nil {
			check(fetches.Err())
		}
		fetches.EachRecord(func(record *kgo.Record) { w.handle(record.Value) })
		client.MarkAcks(kgo.AckAccept)
	}
}

// checkEmpty checks the group's lag, because Kafka keeps finished jobs until their segment expires.
func (b *kafka) checkEmpty(q queue) error {
	groups, err := b.admin.DescribeShareGroupOffsets(background, q.name())
	err = errors.Join(err, groups.Error())
	for _, partition := range groups[q.name()].Offsets[q.name()] {
		err = errors.Join(err, partition.Err, expectNone(int(partition.Lag), "jobs remain in "+q.name()))
	}
	return err
}
