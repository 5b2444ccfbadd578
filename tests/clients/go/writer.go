package main

import (
	"fmt"
	"slices"
	"sync/atomic"
	"time"
)

const (
	writeInterval = 50 * time.Millisecond
	// Some libraries reload the topology, or claim a pending entry, only once per minute.
	recoveryTimeout = 150 * time.Second
)

// A writer writes to all shards in turn while a node fails or returns.
type writer struct {
	client       client
	stopping     atomic.Bool
	finished     chan error
	acknowledged map[string][]string
	errors       int
	stall        time.Duration
}

// startWriter returns after the first round of writes.
func startWriter(c client, keys []string) *writer {
	w := &writer{client: c, finished: make(chan error), acknowledged: map[string][]string{}}
	first := w.round(keys)
	go func() {
		err := first
		for last := false; err == nil && !last; {
			last = w.stopping.Load()
			err = w.round(keys)
		}
		w.finished <- err
	}()
	return w
}

// round writes to each key. Like an application, it repeats a write that fails.
func (w *writer) round(keys []string) error {
	for _, key := range keys {
		value, began := fmt.Sprint(key, len(w.acknowledged[key])), time.Now()
		for err := w.client.write(key, value); err != nil; err = w.client.write(key, value) {
			w.errors++
			if time.Since(began) > recoveryTimeout {
				return err
			}
			time.Sleep(writeInterval)
		}
		w.stall = max(w.stall, time.Since(began))
		w.acknowledged[key] = append(w.acknowledged[key], value)
		time.Sleep(writeInterval)
	}
	return nil
}

// verify stops after one more round, and checks that no acknowledged write is lost.
func (w *writer) verify(outcome *result) {
	w.stopping.Store(true)
	err := <-w.finished
	outcome.Errors, outcome.StallSeconds = w.errors, w.stall.Seconds()
	check(err)
	for key, values := range w.acknowledged {
		awaitWithin(recoveryTimeout, "the acknowledged writes to "+key, func() bool {
			stored := w.client.stored(key)
			return !slices.ContainsFunc(values, func(value string) bool { return !slices.Contains(stored, value) })
		})
	}
}
