// Order per key with go-redis. Against `weir dev`: go run ./ordered 127.0.0.1:7000
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/redis/go-redis/v9"
)

func must[T any](value T, err error) T {
	if err != nil && err != redis.Nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	ctx, r := context.Background(), redis.NewClient(&redis.Options{Addr: os.Args[1]})
	const key = "example-events"
	must(r.Del(ctx, key).Result())
	must(r.XGroupCreateMkStream(ctx, key, "workers", "0").Result())
	must(r.Do(ctx, "XGROUP", "POLICY", key, "workers", "ACKWAIT", "30s", "KEYFIELD", "customer").Result())
	for _, event := range [][2]string{{"ann", "created"}, {"ann", "paid"}, {"bob", "created"}} {
		must(r.XAdd(ctx, &redis.XAddArgs{Stream: key, Values: []string{"customer", event[0], "step", event[1]}}).Result())
	}

	read := &redis.XReadGroupArgs{Group: "workers", Consumer: "worker-1", Streams: []string{key, ">"}, Count: 10, Block: time.Second}
	for left, failed := 3, false; left > 0; { // A real worker loops forever.
		for _, stream := range must(r.XReadGroup(ctx, read).Result()) {
			for _, entry := range stream.Messages {
				if !failed {
					failed = true
					fmt.Println(entry.Values["customer"], entry.Values["step"], "failed")
					must(r.Do(ctx, "XNACK", key, "workers", "FAIL", "IDS", 1, entry.ID).Result())
					continue
				}
				fmt.Println(entry.Values["customer"], entry.Values["step"])
				must(r.XAck(ctx, key, "workers", entry.ID).Result())
				left--
			}
		}
	}
}
