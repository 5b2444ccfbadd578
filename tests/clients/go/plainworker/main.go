// The go-redis worker of ops/drills/queue_drill.py: plainworker PORT CONSUMER
//
// An ordinary XREADGROUP and XACK loop that knows nothing about retries or keys. It logs each step, and exits on any error.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

func main() {
	ctx, port, consumer := context.Background(), os.Args[1], os.Args[2]
	record := func(words ...string) { fmt.Printf("\n%s %s;", consumer, strings.Join(words, " ")) }
	client := redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{"127.0.0.1:" + port}})
	read := &redis.XReadGroupArgs{Group: "workers", Consumer: consumer, Streams: []string{"jobs", ">"}, Count: 20, Block: time.Second}
	for {
		record("read")
		streams, err := client.XReadGroup(ctx, read).Result()
		if err == redis.Nil {
			continue
		} else if err != nil {
			log.Fatal(err)
		}
		delivered := []string{"delivered"}
		for _, entry := range streams[0].Messages {
			delivered = append(delivered, entry.ID)
		}
		record(delivered...)
		for _, entry := range streams[0].Messages {
			if entry.Values["kind"] == "poison" {
				continue
			}
			record("xack", entry.ID)
			count, err := client.XAck(ctx, "jobs", "workers", entry.ID).Result()
			if err != nil {
				log.Fatal(err)
			}
			record("reply", entry.ID, fmt.Sprint(count))
		}
	}
}
