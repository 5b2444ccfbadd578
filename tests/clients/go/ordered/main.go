// Order per key with go-redis. Against `weir dev`: go run ./ordered 127.0.0.1:7000
package main

import (
	"context"
	"fmt"
	"log"
	"os"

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

	for left, failed := 3, false; left > 0; { // A real worker loops forever.
		for _, item := range must(r.Do(ctx, "XTAKE", key, "workers", "worker-1", "COUNT", 10, "BLOCK", 1000).Slice()) {
			job := item.(map[any]any)
			fields := job["fields"].([]any)
			customer, step := fields[1], fields[3]
			if !failed {
				failed = true
				fmt.Println(customer, step, "failed")
				must(r.Do(ctx, "XSETTLE", key, "workers", "FAIL", "RECEIPTS", 1, job["receipt"]).Result())
				continue
			}
			fmt.Println(customer, step)
			must(r.Do(ctx, "XSETTLE", key, "workers", "DONE", "RECEIPTS", 1, job["receipt"]).Result())
			left--
		}
	}
}
