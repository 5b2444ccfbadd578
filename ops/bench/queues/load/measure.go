package main

import (
	"context"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// A backlog above this size is drained by extra workers with batches of this size.
const drainBatch = 500

type run struct {
	options
	broker  broker
	ledger  *ledger
	working sync.WaitGroup
	// unserved counts the workers that have not received a job yet.
	unserved atomic.Int64
}

func measure(b broker, o options) result {
	r := &run{options: o, broker: b, ledger: newLedger()}
	inParallel(o.queues, func(i int) { eventually(func() error { return b.create(queue(i)) }) })
	publishers := make([]publisher, o.producers)
	inParallel(o.producers, func(i int) { publishers[i] = b.publisher(queue(i % o.queues)) })

	ctx, stopWorkers := context.WithCancel(background)
	r.startWorkers(ctx, "worker", o.workers, o.batch)
	r.awaitWorkers(publishers)
	measured := r.applyLoad(publishers)

	if r.ledger.undelivered() > drainBatch {
		r.startWorkers(ctx, "drainer", o.workers, drainBatch)
	}
	r.awaitDeliveries()
	stopWorkers()
	r.working.Wait()
	inParallel(o.queues, func(i int) { eventually(func() error { return b.checkEmpty(queue(i)) }) })
	return summarize(r.ledger, measured)
}

func (r *run) startWorkers(ctx context.Context, prefix string, count, batch int) {
	r.unserved.Add(int64(count))
	for i := range count {
		markServed := sync.OnceFunc(func() { r.unserved.Add(-1) })
		handle := func(job []byte) {
			r.ledger.recordDelivery(job)
			markServed()
		}
		w := worker{name: fmt.Sprintf("%s-%d", prefix, i), queue: queue(i % r.queues), batch: batch, handle: handle}
		r.working.Go(func() { r.broker.work(ctx, w) })
	}
}

// awaitWorkers publishes until every producer is connected and every worker has received a job.
func (r *run) awaitWorkers(publishers []publisher) {
	eventually(func() error {
		inParallel(len(publishers), func(i int) { r.ledger.publish(publishers[i], r.ledger.now()) })
		r.awaitDeliveries()
		return expectNone(int(r.unserved.Load()), "workers received no job")
	})
}

func (r *run) awaitDeliveries() {
	eventually(func() error { return expectNone(r.ledger.undelivered(), "confirmed jobs were not delivered") })
}

// applyLoad runs the producers through the warm-up and the measurement, and returns once all jobs are confirmed.
func (r *run) applyLoad(publishers []publisher) window {
	end := r.ledger.now() + r.warmUp + r.duration
	var producing sync.WaitGroup
	defer producing.Wait()
	if r.rate == 0 {
		producing.Go(func() { closedLoop(r.ledger, publishers, end) })
	} else {
		producing.Go(func() { openLoop(r.ledger, publishers, end, r.rate) })
	}
	time.Sleep(r.warmUp)
	start, server, client := r.ledger.now(), cpuTime(r.pids...), cpuTime(os.Getpid())
	time.Sleep(end - start)
	return window{start: start, end: end, serverCPU: cpuTime(r.pids...) - server, clientCPU: cpuTime(os.Getpid()) - client}
}

func inParallel(count int, task func(index int)) {
	var tasks sync.WaitGroup
	for i := range count {
		tasks.Go(func() { task(i) })
	}
	tasks.Wait()
}
