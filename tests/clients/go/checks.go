package main

import (
	"fmt"
	"reflect"
	"slices"
	"sync"
	"time"
)

const (
	timeout      = 15 * time.Second
	pollInterval = 50 * time.Millisecond
)

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func equal[T any](what string, got, want T) {
	if !reflect.DeepEqual(got, want) {
		panic(fmt.Sprintf("%s: got %v, want %v", what, got, want))
	}
}

func sameElements(what string, got, want []string) {
	equal(what, slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want)))
}

// await waits for an asynchronous effect. A panic in the condition is not retried.
func await(what string, condition func() bool) {
	awaitWithin(timeout, what, condition)
}

func awaitWithin(limit time.Duration, what string, condition func() bool) {
	for deadline := time.Now().Add(limit); !condition(); time.Sleep(pollInterval) {
		if time.Now().After(deadline) {
			panic("timed out waiting for " + what)
		}
	}
}

// An inbox collects values from other goroutines.
type inbox struct {
	lock   sync.Mutex
	values []string
}

func (i *inbox) add(values ...string) {
	i.lock.Lock()
	defer i.lock.Unlock()
	i.values = append(i.values, values...)
}

func (i *inbox) all() []string {
	i.lock.Lock()
	defer i.lock.Unlock()
	return slices.Clone(i.values)
}

func (i *inbox) has(value string) bool {
	return slices.Contains(i.all(), value)
}

// awaitDelivery publishes until the message arrives, because libraries subscribe in the background.
func (i *inbox) awaitDelivery(message string, publish func() error) {
	await("the message "+message, func() bool {
		check(publish())
		return i.has(message)
	})
}
