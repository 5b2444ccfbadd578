// Command load runs one measurement of the queue benchmark against a running cluster, and prints the result as JSON.
// It runs on Linux only. docs/internals/queue-benchmark.md describes the method.
package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"
)

type options struct {
	client                                  string
	addresses                               []string
	pids                                    []int
	queues, batch, producers, workers, rate int
	warmUp, duration                        time.Duration
}

func main() {
	log.SetFlags(0)
	o := parseOptions()
	check(json.NewEncoder(os.Stdout).Encode(measure(clients[o.client](o.addresses), o)))
}

func parseOptions() options {
	var o options
	names := strings.Join(slices.Sorted(maps.Keys(clients)), ", ")
	flag.StringVar(&o.client, "client", "xtake-pipelined", "one of "+names)
	addresses := flag.String("addresses", "", "the nodes' client addresses, as `HOST:PORT,...` (required)")
	flag.Func("pids", "the server processes whose CPU time is measured, as `PID,...`", o.parsePids)
	flag.IntVar(&o.queues, "queues", 1, "number of queues")
	flag.IntVar(&o.batch, "batch", 10, "the most jobs that a worker takes at once")
	flag.IntVar(&o.producers, "producers", 64, "number of producers, at least one per queue")
	flag.IntVar(&o.workers, "workers", 8, "number of workers, at least one per queue")
	flag.IntVar(&o.rate, "rate", 0, "jobs per second, or 0 for a closed loop")
	flag.DurationVar(&o.warmUp, "warm-up", 200*time.Millisecond, "time under load before the measurement")
	flag.DurationVar(&o.duration, "duration", 3*time.Second, "length of the measurement")
	flag.Parse()
	switch {
	case *addresses == "":
		log.Fatal("-addresses is required; see -help")
	case clients[o.client] == nil:
		log.Fatalf("-client must be one of %s", names)
	case min(o.queues, o.batch, o.producers, o.workers) < 1 || o.duration <= 0 || o.rate < 0:
		log.Fatal("counts, -duration and -rate must be positive")
	}
	o.addresses = strings.Split(*addresses, ",")
	o.producers, o.workers = max(o.producers, o.queues), max(o.workers, o.queues)
	return o
}

func (o *options) parsePids(list string) error {
	for word := range strings.SplitSeq(list, ",") {
		pid, err := strconv.Atoi(word)
		if err != nil {
			return err
		}
		o.pids = append(o.pids, pid)
	}
	return nil
}

// check exits on an error, because any error invalidates the measurement.
func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

// eventually retries an attempt until it succeeds, and exits if that takes too long.
func eventually(attempt func() error) {
	deadline := time.Now().Add(90 * time.Second)
	for err := attempt(); err != nil; err = attempt() {
		if time.Now().After(deadline) {
			log.Fatalf("timed out: %v", err)
		}
		time.Sleep(10 * time.Millisecond)
	}
}

func expectNone(count int, description string) error {
	if count != 0 {
		return fmt.Errorf("%d %s", count, description)
	}
	return nil
}
