package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"
)

const guardedScript = `
redis.call('XSETTLE', KEYS[1], 'g', 'GUARD', 'DONE', 'RECEIPTS', 1, ARGV[1])
return redis.call('HINCRBY', KEYS[2], 'n', 1)`

type job = map[any]any

// A queue is a stream whose jobs go-redis takes and settles.
type queue struct {
	*goRedis
	key string
}

// onQueues returns a scenario that runs with a new queue on each shard.
func (g *goRedis) onQueues(name string, run func(queue)) scenario {
	return scenario{name, func(name string) {
		for _, key := range keys(name) {
			check(g.XGroupCreateMkStream(ctx, key, "g", "0").Err())
			check(g.Do(ctx, "XGROUP", "POLICY", key, "g", "ACKWAIT", 600000).Err())
			run(queue{g, key})
		}
	}}
}

func (q queue) take(options ...any) *redis.Cmd {
	return q.Do(ctx, append([]any{"XTAKE", q.key, "g", "w"}, options...)...)
}

func onlyJob(reply *redis.Cmd) job {
	jobs := must(reply.Slice())
	equal("jobs", len(jobs), 1)
	return jobs[0].(job)
}

func (q queue) settle(j job, action ...any) string {
	words := slices.Concat([]any{"XSETTLE", q.key, "g"}, action, []any{"RECEIPTS", 1, j["receipt"]})
	return must(q.Do(ctx, words...).StringSlice())[0]
}

func (q queue) state(j job) any {
	return must(q.Do(ctx, "XINFO", "ENTRY", q.key, "g", j["id"]).Result()).(map[any]any)["state"]
}

func (q queue) receipts() {
	blocked := make(chan *redis.Cmd, 1)
	go func() {
		reply := q.take("BLOCK", 1000, "TOKEN", "t")
		for reply.Err() == redis.Nil {
			reply = q.take("BLOCK", 1000, "TOKEN", "t")
		}
		blocked <- reply
	}()
	await("the blocked take", func() bool { return len(must(q.XInfoConsumers(ctx, q.key, "g").Result())) == 1 })
	check(q.write(q.key, "tea"))
	first := onlyJob(<-blocked)
	equal[any]("fields", first["fields"], []any{"value", "tea"})
	equal("repeated token", onlyJob(q.take("TOKEN", "t")), first)
	equal("FAIL", q.settle(first, "FAIL", "DELAY", 0, "ERROR", "cold"), "ok")
	second := onlyJob(q.take())
	equal("retry", []any{second["attempt"], second["error"], q.state(second)}, []any{int64(2), "cold", "running"})
	equal("late DONE", q.settle(first, "DONE"), "stale")
	equal("DONE", q.settle(second, "DONE"), "ok")
	equal("repeated DONE", q.settle(second, "DONE"), "repeat")
	equal[error]("empty take", q.take("BLOCK", 1).Err(), redis.Nil)
}

func (q queue) guardedTransaction() {
	q.checkGuard("EXECABORT", func(totals string, j job) error {
		transaction := q.TxPipeline()
		transaction.Do(ctx, "XSETTLE", q.key, "g", "GUARD", "DONE", "RECEIPTS", 1, j["receipt"])
		transaction.HIncrBy(ctx, totals, "n", 1)
		_, err := transaction.Exec(ctx)
		return err
	})
}

func (q queue) guardedScript() {
	q.checkGuard("WRONGTYPE", func(totals string, j job) error {
		return q.Eval(ctx, guardedScript, []string{q.key, totals}, j["receipt"]).Err()
	})
}

func (q queue) checkGuard(wrongTypeCode string, commit func(totals string, j job) error) {
	code := func(err error) string { return strings.Fields(fmt.Sprint(err))[0] }
	check(q.write(q.key, "tea"))
	late := onlyJob(q.take())
	q.settle(late, "SILENT")
	current, totals := onlyJob(q.take()), q.key+":totals"
	equal("late commit", code(commit(totals, late)), "STALE")
	equal("failed commit", code(commit(q.key, current)), wrongTypeCode)
	check(commit(totals, current))
	equal("repeated commit", code(commit(totals, current)), "SETTLED")
	equal("counter", must(q.HGet(ctx, totals, "n").Int()), 1)
	equal("state", q.state(current), "finished")
}
