//go:build all

package main

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/hibiken/asynq"
	"github.com/redis/go-redis/v9"
)

func init() { libraries["asynq"] = newAsynq }

// A producer and a worker, with a queue on each shard.
type asynqApp struct {
	producer  *asynq.Client
	inspector *asynq.Inspector
	queues    []string
	completed inbox
}

func newAsynq(mode, _ string) client {
	var server asynq.RedisConnOpt = asynq.RedisClientOpt{Addr: target.Plain, DB: target.Database}
	switch mode {
	case "cluster":
		server = asynq.RedisClusterClientOpt{Addrs: slices.Clone(target.Cluster)}
	case "sentinel":
		server = asynq.RedisFailoverClientOpt{
			MasterName: target.MasterName, SentinelAddrs: target.Sentinels, DB: target.Database,
		}
	}
	shared := server.MakeRedisClient().(redis.UniversalClient)
	a := &asynqApp{producer: asynq.NewClientFromRedisClient(shared), inspector: asynq.NewInspectorFromRedisClient(shared)}
	// A queue's name is its hash tag. The other two modes share a database, so they need their own queues.
	a.queues = []string{mode}
	if mode == "cluster" {
		a.queues = target.Tags
	}
	priorities := map[string]int{}
	for _, queue := range a.queues {
		priorities[queue] = 1
	}
	check(a.producer.Ping())
	check(asynq.NewServer(server, asynq.Config{Queues: priorities}).Start(a))
	return a
}

func (a *asynqApp) ProcessTask(_ context.Context, task *asynq.Task) error {
	if task.Type() == "fail" {
		return asynq.SkipRetry
	}
	a.completed.add(string(task.Payload()))
	return nil
}

func (a *asynqApp) scenarios() []scenario {
	return []scenario{{"scheduled", a.scheduled}, {"unique", a.unique}, {"archive", a.archive}}
}

func (a *asynqApp) queue(key string) string {
	return a.queues[tagIndex(key)%len(a.queues)]
}

func (a *asynqApp) write(key, value string) error {
	_, err := a.producer.Enqueue(asynq.NewTask("work", []byte(value)), asynq.Queue(a.queue(key)))
	return err
}

// A task whose fetch was cut off stays active until asynq recovers it, which takes minutes.
func (a *asynqApp) stored(key string) []string {
	values := a.completed.all()
	for _, task := range must(a.inspector.ListActiveTasks(a.queue(key))) {
		values = append(values, string(task.Payload))
	}
	return values
}

func (a *asynqApp) scheduled(name string) {
	for _, key := range keys(name) {
		task := asynq.NewTask("work", []byte(key), asynq.Queue(a.queue(key)), asynq.ProcessIn(time.Second))
		equal("state", must(a.producer.Enqueue(task)).State, asynq.TaskStateScheduled)
	}
	for _, key := range keys(name) {
		await("the task "+key, func() bool { return a.completed.has(key) })
	}
}

func (a *asynqApp) unique(name string) {
	for _, queue := range a.queues {
		task := asynq.NewTask(name, nil, asynq.Queue(queue), asynq.Unique(time.Hour), asynq.ProcessIn(time.Hour))
		must(a.producer.Enqueue(task))
		_, err := a.producer.Enqueue(task)
		equal("a duplicate is refused", errors.Is(err, asynq.ErrDuplicateTask), true)
	}
}

func (a *asynqApp) archive(name string) {
	for _, queue := range a.queues {
		must(a.producer.Enqueue(asynq.NewTask("fail", nil), asynq.Queue(queue), asynq.TaskID(name)))
	}
	for _, queue := range a.queues {
		await("the archived task", func() bool {
			return must(a.inspector.GetTaskInfo(queue, name)).State == asynq.TaskStateArchived
		})
		equal("archived tasks", must(a.inspector.GetQueueInfo(queue)).Archived, 1)
		check(a.inspector.DeleteTask(queue, name))
	}
}
