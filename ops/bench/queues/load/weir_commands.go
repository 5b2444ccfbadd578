package main

import "github.com/redis/go-redis/v9"

// Below the default read timeout of go-redis.
const blockMillis = 1000

// workerCommands is a pair of commands with which a worker takes and acknowledges jobs.
type workerCommands interface {
	take(key string, w worker) redis.Cmder
	// handle passes the jobs of a successful take to the worker, and returns their receipts or IDs.
	handle(take redis.Cmder, w worker) []any
	acknowledge(key string, finished []any) redis.Cmder
}

type xtake struct{}

func (xtake) take(key string, w worker) redis.Cmder {
	return withKeyAt(1, redis.NewCmd(background, "xtake", key, group, w.name, "COUNT", w.batch, "BLOCK", blockMillis))
}

func (xtake) handle(take redis.Cmder, w worker) (receipts []any) {
	for _, item := range must(take.(*redis.Cmd).Slice()) {
		job := item.(map[any]any)
		w.handle([]byte(job["fields"].([]any)[1].(string)))
		receipts = append(receipts, job["receipt"])
	}
	return receipts
}

func (xtake) acknowledge(key string, receipts []any) redis.Cmder {
	words := append([]any{"xsettle", key, group, "DONE", "RECEIPTS", len(receipts)}, receipts...)
	return withKeyAt(1, redis.NewCmd(background, words...))
}

type xreadgroup struct{}

func (xreadgroup) take(key string, w worker) redis.Cmder {
	words := []any{"xreadgroup", "GROUP", group, w.name, "COUNT", w.batch, "BLOCK", blockMillis, "STREAMS", key, ">"}
	return withKeyAt(len(words)-2, redis.NewXStreamSliceCmd(background, words...))
}

func (xreadgroup) handle(take redis.Cmder, w worker) (ids []any) {
	for _, entry := range take.(*redis.XStreamSliceCmd).Val()[0].Messages {
		w.handle([]byte(entry.Values["job"].(string)))
		ids = append(ids, entry.ID)
	}
	return ids
}

func (xreadgroup) acknowledge(key string, ids []any) redis.Cmder {
	return withKeyAt(1, redis.NewIntCmd(background, append([]any{"xack", key, group}, ids...)...))
}

func withKeyAt(position int, command redis.Cmder) redis.Cmder {
	command.SetFirstKeyPos(int8(position))
	return command
}
