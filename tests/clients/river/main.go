// River as a load program of ops/bench/workers/programs.py: river-load URL CONCURRENCY ROLE
package main

import (
	"context"
	"log"
	"log/slog"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
	"github.com/riverqueue/river/rivermigrate"
)

const (
	reportInterval = 2 * time.Millisecond
	// River drops the events that do not fit.
	eventsMax = 100_000
)

type payload struct {
	Body string `json:"body"`
}

func (payload) Kind() string { return "load" }

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func work(ctx context.Context, driver *riverpgxv5.Driver, concurrency int) {
	workers := river.NewWorkers()
	river.AddWorker(workers, river.WorkFunc(func(context.Context, *river.Job[payload]) error { return nil }))
	client := must(river.NewClient(driver, &river.Config{
		// The intervals of `river bench`. The defaults allow only ten fetches per second.
		FetchCooldown:     2 * time.Millisecond,
		FetchPollInterval: 20 * time.Millisecond,
		Logger:            slog.Default(),
		Queues:            map[string]river.QueueConfig{river.QueueDefault: {MaxWorkers: concurrency}},
		Workers:           workers,
	}))
	// Handlers can be 20,000 jobs ahead of the database, so this counts completions, as `river bench` does.
	completed, _ := client.SubscribeConfig(&river.SubscribeConfig{
		ChanSize: eventsMax,
		Kinds:    []river.EventKind{river.EventKindJobCompleted},
	})
	if err := client.Start(ctx); err != nil {
		log.Fatal(err)
	}
	for range completed {
		time.Sleep(reportInterval)
		more := len(completed)
		for range more {
			<-completed
		}
		must(os.Stdout.WriteString(strings.Repeat(".", 1+more)))
	}
}

func main() {
	if len(os.Args) != 4 {
		log.Fatal("usage: river-load URL CONCURRENCY ROLE")
	}
	ctx := context.Background()
	driver := riverpgxv5.New(must(pgxpool.New(ctx, os.Args[1]+"?pool_max_conns=50")))
	if os.Args[3] == "migrate" {
		must(must(rivermigrate.New(driver, nil)).Migrate(ctx, rivermigrate.DirectionUp, nil))
	} else {
		work(ctx, driver, must(strconv.Atoi(os.Args[2])))
	}
}
